// Generated from the rustdoc JSON of dml-core 0.1.0. Frozen: see tests/compat/README.md.

use super::*;

const _: () = { use dml_core::{Bag, Body, Chunk, Column, ColumnType, Dataset, Digest, Dimension, EnsembleSpec, Job, JobSpec, Kind, Known, Member, Merge, Method, ModelSpec, Node, NodeId, Params, Parent, Plan, Progress, Record, Revocation, Scope, Space, Split, Strategy, Study, StudySpec, Summary, Task, Token, Training, TrainingSpec, Validation, Value, Work, consistency, dataset, ensemble, id, job, lease, member, merge, node, param, parent, planted, record, replication, revocation, rng, routing, schedule, sim, split, study, swim, token, training}; };
const _: () = { use dml_core::consistency::{Summary, Sums, differing, family, part}; };
const _: () = { use dml_core::dataset::{Chunk, Column, ColumnType, Count, Dataset, MAX_COUNTS, MAX_DISTINCT, MAX_STRAY, Strays, Summary}; };
const _: () = { use dml_core::ensemble::{Bag, EnsembleSpec, Method}; };
const _: () = { use dml_core::id::{Digest, Digester, NotADigest, distinct}; };
const _: () = { use dml_core::job::{Job, JobSpec, Plan, Problem, Progress, Task, Work}; };
const _: () = { use dml_core::lease::{Lease, Leases, MAX_LOST, Piece, Slot}; };
const _: () = { use dml_core::member::{Known, Member, NodeId, NotANode, Place}; };
const _: () = { use dml_core::merge::{Merge, greatest, least}; };
const _: () = { use dml_core::node::{Assignment, Claim, Cursor, Done, Effect, Entry, Event, Family, Holder, LeaseSeen, Letter, MAX_NAMES, Message, Node, Offer, Outcome, Refusal, Request, Response, Route, Settings, Tally, Ticket, WorkerSeen}; };
const _: () = { use dml_core::param::{Params, Value}; };
const _: () = { use dml_core::parent::{Parent}; };
const _: () = { use dml_core::planted::{Bug}; };
const _: () = { use dml_core::record::{Body, Kind, Names, NotARecord, Record, VERSION}; };
const _: () = { use dml_core::replication::{Candidate, owner, place, wanted_copies}; };
const _: () = { use dml_core::revocation::{Revocation}; };
const _: () = { use dml_core::rng::{below, draw, mix, place, unit}; };
const _: () = { use dml_core::routing::{Applied, Change, Held, OwnRow, Routing, Version}; };
const _: () = { use dml_core::schedule::{Shares, Standing, Turn}; };
const _: () = { use dml_core::sim::{FAULTS, Fault, Invariant, Report, SOMETIMES, Setup, Sometimes, Violation, run}; };
const _: () = { use dml_core::split::{Split}; };
const _: () = { use dml_core::study::{Dimension, Space, Strategy, Study, StudySpec, StudyStatus}; };
const _: () = { use dml_core::swim::{Effect, Event, Health, Seen, Settings, Swim, sender}; };
const _: () = { use dml_core::token::{Scope, Token}; };
const _: () = { use dml_core::training::{MAX_FOLDS, MAX_MODELS, ModelSpec, ModelStatus, State, Training, TrainingSpec, Validation, reconcile, state_of}; };

fn f1() -> dml_core::Bag { dml_core::Bag(v::<u64>()) }
fn f2(a: dml_core::Bag, b: u64) { let _: bool = dml_core::Bag::holds(a, b); }
fn f3() where dml_core::Bag: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f4(x: dml_core::Body) {
    type E = dml_core::Body;
    let _: [dml_core::Body; _] = [E::Dataset(v::<dml_core::Dataset>()), E::Training(v::<dml_core::Training>()), E::Study(v::<dml_core::Study>()), E::Job(v::<dml_core::Job>()), E::Token(v::<dml_core::Token>()), E::Revocation(v::<dml_core::Revocation>())];
    match x { E::Dataset { .. } | E::Training { .. } | E::Study { .. } | E::Job { .. } | E::Token { .. } | E::Revocation { .. } => {} }
}
fn f5(a: &dml_core::Body) { let _: dml_core::Digest = dml_core::Body::id(a); }
fn f6(a: &dml_core::Body) { let _: dml_core::Kind = dml_core::Body::kind(a); }
fn f7(a: &dml_core::Body) { let _: Vec<dml_core::Digest> = dml_core::Body::blobs(a); }
fn f8(a: &dml_core::Body) { let _: bool = dml_core::Body::is_bounded(a); }
fn f9(a: &dml_core::Body) { let _: u64 = dml_core::Body::bytes(a); }
fn f10() where dml_core::Body: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f11() -> dml_core::Chunk { dml_core::Chunk { digest: v::<dml_core::Digest>(), rows: v::<u64>(), bytes: v::<u64>() } }
fn f12() where dml_core::Chunk: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f13() -> dml_core::Column { dml_core::Column { name: v::<String>(), r#type: v::<dml_core::ColumnType>(), nulls: v::<u64>(), summary: v::<dml_core::Summary>() } }
fn f14() where dml_core::Column: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f15(x: dml_core::ColumnType) {
    type E = dml_core::ColumnType;
    let _: [dml_core::ColumnType; _] = [E::Integer, E::Float, E::Boolean, E::Text, E::Date, E::DateTime];
    match x { E::Integer { .. } | E::Float { .. } | E::Boolean { .. } | E::Text { .. } | E::Date { .. } | E::DateTime { .. } => {} }
}
fn f16(a: dml_core::ColumnType) { let _: bool = dml_core::ColumnType::is_numeric(a); }
fn f17(a: dml_core::ColumnType) { let _: &'static str = dml_core::ColumnType::name(a); }
fn f18() where dml_core::ColumnType: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f19() -> dml_core::Dataset { dml_core::Dataset { rows: v::<u64>(), columns: v::<Vec<dml_core::Column>>(), chunks: v::<Vec<dml_core::Chunk>>() } }
fn f20(a: &dml_core::Dataset) { let _: dml_core::Digest = dml_core::Dataset::id(a); }
fn f21(a: &dml_core::Dataset, b: &str) { let _: Option<&dml_core::Column> = dml_core::Dataset::column(a, b); }
fn f22(a: &dml_core::Dataset, b: usize) { let _: u64 = dml_core::Dataset::first_row(a, b); }
fn f23(a: &dml_core::Dataset) { let _: u64 = dml_core::Dataset::bytes(a); }
fn f24() where dml_core::Dataset: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

const _: dml_core::Digest = dml_core::Digest::MIN;
const _: dml_core::Digest = dml_core::Digest::MAX;
fn f25(a: &[u8]) { let _: dml_core::Digest = dml_core::Digest::of(a); }
fn f26<T: Serialize>(a: &T) { let _: dml_core::Digest = dml_core::Digest::of_value::<T>(a); }
fn f27(a: &dml_core::Digest, b: &str) { let _: dml_core::Digest = dml_core::Digest::child(a, b); }
fn f28(a: &dml_core::Digest) { let _: u64 = dml_core::Digest::seed(a); }
const fn f29(a: [u8; 32]) { std::mem::forget::<dml_core::Digest>(dml_core::Digest::from_bytes(a)); }
fn f30(a: &dml_core::Digest) { let _: &[u8; 32] = dml_core::Digest::as_bytes(a); }
fn f31(a: &dml_core::Digest) { let _: String = dml_core::Digest::short(a); }
fn f32() where dml_core::Digest: Copy + Debug + DeserializeOwned + Display + JsonSchema + Ord + Send + Serialize + Sync + std::hash::Hash + std::str::FromStr {}

fn f33(x: dml_core::Dimension) {
    type E = dml_core::Dimension;
    let _: [dml_core::Dimension; _] = [E::Values(v::<Vec<dml_core::Value>>()), E::Uniform(v::<f64>(), v::<f64>()), E::Log(v::<f64>(), v::<f64>()), E::Int(v::<i64>(), v::<i64>()), E::LogInt(v::<i64>(), v::<i64>())];
    match x { E::Values { .. } | E::Uniform { .. } | E::Log { .. } | E::Int { .. } | E::LogInt { .. } => {} }
}
fn f34() where dml_core::Dimension: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f35() -> dml_core::EnsembleSpec { dml_core::EnsembleSpec { method: v::<dml_core::Method>(), min_members: v::<u32>() } }
fn f36() where dml_core::EnsembleSpec: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f37() -> dml_core::Job { dml_core::Job { spec: v::<dml_core::JobSpec>(), progress: v::<dml_core::Progress>(), failure: v::<Option<String>>() } }
fn f38(a: dml_core::JobSpec) { let _: dml_core::Job = dml_core::Job::new(a); }
fn f39(a: &dml_core::Job) { let _: bool = dml_core::Job::is_finished(a); }
fn f40(a: &dml_core::Job, b: &dml_core::Job) { let _: bool = dml_core::Job::diverges(a, b); }
fn f41(a: &dml_core::Job) { let _: bool = dml_core::Job::is_open(a); }
fn f42(a: &dml_core::Job) { let _: Option<&str> = dml_core::Job::error(a); }
fn f43(a: &dml_core::Job) { let _: Option<dml_core::Digest> = dml_core::Job::result(a); }
fn f44() where dml_core::Job: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_core::Merge {}

fn f45() -> dml_core::JobSpec { dml_core::JobSpec { parent: v::<Option<dml_core::Digest>>(), role: v::<String>(), work: v::<dml_core::Work>(), plan: v::<dml_core::Plan>() } }
fn f46(a: &dml_core::JobSpec) { let _: dml_core::Digest = dml_core::JobSpec::id(a); }
fn f47() where dml_core::JobSpec: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f48(x: dml_core::Kind) {
    type E = dml_core::Kind;
    let _: [dml_core::Kind; _] = [E::Dataset, E::Training, E::Study, E::Model, E::Prediction, E::Job, E::Token, E::Revocation];
    match x { E::Dataset { .. } | E::Training { .. } | E::Study { .. } | E::Model { .. } | E::Prediction { .. } | E::Job { .. } | E::Token { .. } | E::Revocation { .. } => {} }
}
fn f49(a: dml_core::Kind) { let _: &'static str = dml_core::Kind::name(a); }
fn f50(a: dml_core::Kind) { let _: &'static str = dml_core::Kind::plural(a); }
fn f51() where dml_core::Kind: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f52() -> dml_core::Known { dml_core::Known { member: v::<dml_core::Member>(), moved: v::<bool>() } }
fn f53() where dml_core::Known: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f54() -> dml_core::Member { dml_core::Member { id: v::<dml_core::NodeId>(), address: v::<SocketAddr>(), generation: v::<u32>() } }
fn f55(a: &dml_core::Member) { let _: dml_core::member::Place = dml_core::Member::place(a); }
fn f56() where dml_core::Member: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f57<This: dml_core::Merge>(a: &mut This, b: This) { let _: bool = <This as dml_core::Merge>::merge(a, b); }
struct RequiredMerge;
impl dml_core::Merge for RequiredMerge {
    fn merge(&mut self, _: Self) -> bool { v() }
}

fn f58(x: dml_core::Method) {
    type E = dml_core::Method;
    let _: [dml_core::Method; _] = [E::Bagging, E::Voting, E::Averaging, E::Stacking];
    match x { E::Bagging { .. } | E::Voting { .. } | E::Averaging { .. } | E::Stacking { .. } => {} }
}
fn f59(a: dml_core::Method) { let _: &'static str = dml_core::Method::name(a); }
fn f60() where dml_core::Method: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f61() -> dml_core::ModelSpec { dml_core::ModelSpec { kind: v::<String>(), params: v::<dml_core::Params>(), plan: v::<dml_core::Plan>() } }
fn f62() where dml_core::ModelSpec: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f63(a: &dml_core::Node, b: dml_core::node::Ticket) { let _: Option<dml_core::node::Ticket> = dml_core::Node::asker(a, b); }
fn f64(a: &mut dml_core::Node, b: impl IntoIterator<Item = dml_core::Known>) { dml_core::Node::remember(a, b); }
fn f65(a: &dml_core::Node) { fn is(_: impl Iterator<Item = (dml_core::Member, bool)>) {} is(dml_core::Node::members(a)); }
fn f66(a: &dml_core::Node, b: dml_core::NodeId) { let _: u64 = dml_core::Node::load(a, b); }
fn f67(a: &dml_core::Node) { let _: dml_core::node::Tally = dml_core::Node::tally(a); }
fn f68(a: dml_core::node::Settings, b: dml_core::Member, c: impl IntoIterator<Item = (dml_core::Digest, dml_core::Record)>) { let _: dml_core::Node = dml_core::Node::new(a, b, c); }
fn f69(a: &mut dml_core::Node, b: Duration, c: dml_core::node::Event) { let _: Vec<dml_core::node::Effect> = dml_core::Node::handle(a, b, c); }
fn f70(a: &mut dml_core::Node, b: Duration, c: dml_core::node::Event) { dml_core::Node::take(a, b, c); }
fn f71(a: &mut dml_core::Node) { let _: Vec<dml_core::node::Effect> = dml_core::Node::act(a); }
fn f72(a: &dml_core::Node, b: Duration) { let _: Option<Duration> = dml_core::Node::deadline(a, b); }
fn f73(a: &dml_core::Node) { let _: u64 = dml_core::Node::divergences(a); }
fn f74(a: &dml_core::Node, b: &dml_core::Digest) { let _: Option<&dml_core::Record> = dml_core::Node::record(a, b); }
fn f75(a: &dml_core::Node) { let _: _ = dml_core::Node::revoked(a); }
fn f76(a: &dml_core::Node, b: &dml_core::Digest) { let _: bool = dml_core::Node::refers_to(a, b); }
fn f77(a: &dml_core::Node) { fn is(_: impl Iterator<Item = dml_core::Digest>) {} is(dml_core::Node::blobs(a)); }
fn f78(a: &dml_core::Node) { let _: Vec<dml_core::node::WorkerSeen> = dml_core::Node::workers(a); }
fn f79() where dml_core::Node: Send + Sync {}

const fn f80(a: u64) { std::mem::forget::<dml_core::NodeId>(dml_core::NodeId::new(a)); }
const fn f81(a: dml_core::NodeId) { std::mem::forget::<u64>(dml_core::NodeId::number(a)); }
fn f82() where dml_core::NodeId: Copy + Debug + DeserializeOwned + Display + Ord + Send + Serialize + Sync + std::hash::Hash + std::str::FromStr {}

fn f83() -> dml_core::Params { dml_core::Params(v::<BTreeMap<String, dml_core::Value>>()) }
fn f84(a: &dml_core::Params, b: &str) { let _: f64 = dml_core::Params::float(a, b); }
fn f85(a: &dml_core::Params, b: &str) { let _: i64 = dml_core::Params::int(a, b); }
fn f86(a: &dml_core::Params, b: &str) { let _: bool = dml_core::Params::bool(a, b); }
fn f87(a: &dml_core::Params, b: &str) { let _: &str = dml_core::Params::text(a, b); }
fn f88() where dml_core::Params: Clone + Debug + Default + DeserializeOwned + JsonSchema + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f89<'a>(x: dml_core::Parent<'a>) {
    type E<'a> = dml_core::Parent<'a>;
    let _: [dml_core::Parent<'a>; _] = [E::Training(v::<&'a dml_core::Training>()), E::Study(v::<&'a dml_core::Study>())];
    match x { E::Training { .. } | E::Study { .. } => {} }
}
fn f90<'a>(a: &'a dml_core::Body) { let _: Option<dml_core::Parent<'a>> = <dml_core::Parent<'a>>::of(a); }
fn f91<'a>(a: dml_core::Parent<'a>) { let _: i32 = <dml_core::Parent<'a>>::priority(a); }
fn f92<'a>(a: dml_core::Parent<'a>) { let _: bool = <dml_core::Parent<'a>>::is_cancelled(a); }
fn f93<'a>(a: dml_core::Parent<'a>) { let _: dml_core::Digest = <dml_core::Parent<'a>>::dataset(a); }
fn f94<'a, 'j>(a: dml_core::Parent<'a>, b: dml_core::Digest, c: impl Fn(&dml_core::Digest) -> Option<&'j dml_core::Job>) { let _: Vec<dml_core::JobSpec> = <dml_core::Parent<'a>>::reconcile(a, b, c); }
fn f95<'a, 'j>(a: dml_core::Parent<'a>, b: dml_core::Digest, c: impl Iterator<Item = dml_core::Digest>, d: impl Fn(&dml_core::Digest) -> Option<&'j dml_core::Job>) { let _: BTreeSet<dml_core::Digest> = <dml_core::Parent<'a>>::wanted(a, b, c, d); }
fn f96<'a, 'j>(a: dml_core::Parent<'a>, b: dml_core::Digest, c: impl Fn(&dml_core::Digest) -> Option<&'j dml_core::Job>) { let _: bool = <dml_core::Parent<'a>>::is_unfinished(a, b, c); }
fn f97<'a>() { fn is<'a, X: Debug>() {} is::<dml_core::Parent<'a>>(); }
fn f98<'a>() { fn is<'a, X: Clone>() {} is::<dml_core::Parent<'a>>(); }
fn f99<'a>() { fn is<'a, X: Copy>() {} is::<dml_core::Parent<'a>>(); }

fn f100() -> dml_core::Plan { dml_core::Plan { rounds: v::<u32>(), units: v::<u32>(), fold: v::<bool>() } }
fn f101(a: u32) { let _: dml_core::Plan = dml_core::Plan::sequential(a); }
fn f102(a: u32, b: u64, c: usize, d: u64) { let _: dml_core::Plan = dml_core::Plan::over_chunks(a, b, c, d); }
fn f103(a: &dml_core::Plan) { let _: bool = dml_core::Plan::has_shards(a); }
fn f104(a: &dml_core::Plan, b: dml_core::lease::Piece) { let _: bool = dml_core::Plan::has(a, b); }
fn f105(a: &dml_core::Plan, b: u32, c: usize) { let _: std::ops::Range<usize> = dml_core::Plan::share(a, b, c); }
fn f106() where dml_core::Plan: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f107() -> dml_core::Progress { dml_core::Progress { round: v::<u32>(), state: v::<Option<dml_core::Digest>>(), units: v::<BTreeMap<u32, dml_core::Digest>>() } }
fn f108(a: &dml_core::Progress, b: &dml_core::Plan) { let _: bool = dml_core::Progress::is_finished(a, b); }
fn f109(a: &dml_core::Progress, b: &dml_core::Plan) { let _: bool = dml_core::Progress::is_foldable(a, b); }
fn f110(a: &dml_core::Progress, b: &dml_core::Plan) { let _: u32 = dml_core::Progress::permille(a, b); }
fn f111(a: &dml_core::Progress, b: &dml_core::Progress) { let _: bool = dml_core::Progress::diverges(a, b); }
fn f112() where dml_core::Progress: Clone + Debug + Default + DeserializeOwned + Eq + Send + Serialize + Sync + dml_core::Merge {}

fn f113() -> dml_core::Record { dml_core::Record { v: v::<u8>(), life: v::<u64>(), names: v::<dml_core::record::Names>(), body: v::<Option<dml_core::Body>>() } }
fn f114(a: dml_core::Body) { let _: dml_core::Record = dml_core::Record::new(a); }
fn f115(a: &mut dml_core::Record) { dml_core::Record::delete(a); }
fn f116(a: &dml_core::Record) { let _: Vec<u8> = dml_core::Record::to_bytes(a); }
fn f117(a: &[u8]) { let _: Result<dml_core::Record, dml_core::record::NotARecord> = dml_core::Record::from_bytes(a); }
fn f118() where dml_core::Record: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_core::Merge {}

fn f119() -> dml_core::Revocation { dml_core::Revocation { holder: v::<String>() } }
fn f120(a: &dml_core::Revocation) { let _: dml_core::Digest = dml_core::Revocation::id(a); }
fn f121() where dml_core::Revocation: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f122(x: dml_core::Scope) {
    type E = dml_core::Scope;
    let _: [dml_core::Scope; _] = [E::Worker, E::Db, E::Read, E::Write, E::Admin];
    match x { E::Worker { .. } | E::Db { .. } | E::Read { .. } | E::Write { .. } | E::Admin { .. } => {} }
}
fn f123(a: dml_core::Scope) { let _: bool = dml_core::Scope::is_to_join(a); }
fn f124(a: dml_core::Scope) { let _: &'static str = dml_core::Scope::name(a); }
fn f125() where dml_core::Scope: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f126() -> dml_core::Space { dml_core::Space { kind: v::<String>(), fixed: v::<dml_core::Params>(), dimensions: v::<BTreeMap<String, dml_core::Dimension>>() } }
fn f127() where dml_core::Space: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f128(x: dml_core::Split) {
    type E = dml_core::Split;
    let _: [dml_core::Split; _] = [E::All, E::Holdout { seed: v::<u64>(), fraction: v::<f64>() }, E::Fold { seed: v::<u64>(), folds: v::<u32>(), fold: v::<u32>() }];
    match x { E::All { .. } | E::Holdout { .. } | E::Fold { .. } => {} }
}
fn f129(a: &dml_core::Split, b: u64) { let _: bool = dml_core::Split::is_test(a, b); }
fn f130(a: &dml_core::Split) { let _: f64 = dml_core::Split::training_share(a); }
fn f131() where dml_core::Split: Copy + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f132(x: dml_core::Strategy) {
    type E = dml_core::Strategy;
    let _: [dml_core::Strategy; _] = [E::Grid, E::Random, E::LatinHypercube, E::Tpe, E::Halving];
    match x { E::Grid { .. } | E::Random { .. } | E::LatinHypercube { .. } | E::Tpe { .. } | E::Halving { .. } => {} }
}
fn f133(a: dml_core::Strategy) { let _: &'static str = dml_core::Strategy::name(a); }
fn f134() where dml_core::Strategy: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f135() -> dml_core::Study { dml_core::Study { spec: v::<dml_core::StudySpec>(), priority: v::<i32>(), stops: v::<u64>() } }
fn f136(a: &dml_core::Study) { let _: bool = dml_core::Study::is_cancelled(a); }
fn f137<'a>(a: &dml_core::Study, b: dml_core::Digest, c: impl Fn(&dml_core::Digest) -> Option<&'a dml_core::Job>) { let _: dml_core::study::StudyStatus = dml_core::Study::status(a, b, c); }
fn f138() where dml_core::Study: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_core::Merge {}

fn f139() -> dml_core::StudySpec { dml_core::StudySpec { training: v::<dml_core::TrainingSpec>(), spaces: v::<Vec<dml_core::Space>>(), strategy: v::<dml_core::Strategy>(), trials: v::<u32>(), reduction: v::<u32>(), metric: v::<String>(), keep: v::<u32>(), search: v::<dml_core::Plan>() } }
fn f140(a: &dml_core::StudySpec) { let _: dml_core::Digest = dml_core::StudySpec::id(a); }
fn f141(a: &dml_core::StudySpec, b: dml_core::Digest) { let _: dml_core::Digest = dml_core::StudySpec::search_id(a, b); }
fn f142<'a>(a: &dml_core::StudySpec, b: dml_core::Digest, c: impl Fn(&dml_core::Digest) -> Option<&'a dml_core::Job>) { let _: Vec<dml_core::JobSpec> = dml_core::StudySpec::reconcile(a, b, c); }
fn f143() where dml_core::StudySpec: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f144(x: dml_core::Summary) {
    type E = dml_core::Summary;
    let _: [dml_core::Summary; _] = [E::Blank, E::Numeric { min: v::<f64>(), max: v::<f64>(), mean: v::<f64>(), std: v::<f64>(), counts: v::<Vec<dml_core::dataset::Count>>() }, E::Categories { distinct: v::<Option<u64>>(), top: v::<Vec<dml_core::dataset::Count>>(), strays: v::<Option<dml_core::dataset::Strays>>() }];
    match x { E::Blank { .. } | E::Numeric { .. } | E::Categories { .. } => {} }
}
fn f145() where dml_core::Summary: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f146(x: dml_core::Task) {
    type E = dml_core::Task;
    let _: [dml_core::Task; _] = [E::Regression, E::Classification];
    match x { E::Regression { .. } | E::Classification { .. } => {} }
}
fn f147() where dml_core::Task: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f148() -> dml_core::Token { dml_core::Token { secret: v::<dml_core::Digest>(), scope: v::<dml_core::Scope>(), expires_ms: v::<Option<u64>>() } }
fn f149(a: &str, b: dml_core::Scope, c: Option<u64>) { let _: dml_core::Token = dml_core::Token::new(a, b, c); }
fn f150(a: &str) { let _: dml_core::Digest = dml_core::Token::id_of(a); }
fn f151(a: &dml_core::Token) { let _: dml_core::Digest = dml_core::Token::id(a); }
fn f152(a: &dml_core::Token, b: &str, c: u64) { let _: bool = dml_core::Token::admits(a, b, c); }
fn f153() where dml_core::Token: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f154() -> dml_core::Training { dml_core::Training { spec: v::<dml_core::TrainingSpec>(), priority: v::<i32>(), stops: v::<u64>() } }
fn f155(a: &dml_core::Training) { let _: bool = dml_core::Training::is_cancelled(a); }
fn f156<'a>(a: &dml_core::Training, b: dml_core::Digest, c: usize, d: impl Fn(&dml_core::Digest) -> Option<&'a dml_core::Job>) { let _: dml_core::training::ModelStatus = dml_core::Training::model_status(a, b, c, d); }
fn f157() where dml_core::Training: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_core::Merge {}

fn f158() -> dml_core::TrainingSpec { dml_core::TrainingSpec { problem: v::<dml_core::job::Problem>(), models: v::<Vec<dml_core::ModelSpec>>(), validation: v::<dml_core::Validation>(), seed: v::<u64>(), prepare: v::<dml_core::Plan>(), evaluate: v::<dml_core::Plan>(), ensemble: v::<Option<dml_core::EnsembleSpec>>(), metric: v::<Option<String>>() } }
fn f159(a: &dml_core::TrainingSpec) { let _: dml_core::Digest = dml_core::TrainingSpec::id(a); }
fn f160(a: &dml_core::TrainingSpec, b: usize) { let _: u64 = dml_core::TrainingSpec::bytes(a, b); }
fn f161(a: &dml_core::TrainingSpec) { let _: Vec<dml_core::Split> = dml_core::TrainingSpec::splits(a); }
fn f162(a: &dml_core::TrainingSpec) { let _: Vec<dml_core::Split> = dml_core::TrainingSpec::judged_splits(a); }
fn f163(a: &dml_core::TrainingSpec, b: dml_core::Split, c: dml_core::Digest, d: &str, e: &dml_core::Params) { let _: dml_core::Work = dml_core::TrainingSpec::fit(a, b, c, d, e); }
fn f164(a: &dml_core::TrainingSpec, b: dml_core::Digest, c: usize) { let _: dml_core::Digest = dml_core::TrainingSpec::model_id(a, b, c); }
fn f165(a: &dml_core::TrainingSpec, b: dml_core::Digest, c: usize) { let _: Vec<dml_core::Digest> = dml_core::TrainingSpec::jobs_of(a, b, c); }
fn f166(a: &dml_core::TrainingSpec) { let _: Vec<String> = dml_core::TrainingSpec::model_names(a); }
fn f167(a: &dml_core::TrainingSpec, b: dml_core::Digest, c: usize) { let _: dml_core::Digest = dml_core::TrainingSpec::evaluation_id(a, b, c); }
fn f168() where dml_core::TrainingSpec: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f169(x: dml_core::Validation) {
    type E = dml_core::Validation;
    let _: [dml_core::Validation; _] = [E::Holdout(v::<f64>()), E::Folds(v::<u32>())];
    match x { E::Holdout { .. } | E::Folds { .. } => {} }
}
fn f170() where dml_core::Validation: Copy + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f171(x: dml_core::Value) {
    type E = dml_core::Value;
    let _: [dml_core::Value; _] = [E::Bool(v::<bool>()), E::Int(v::<i64>()), E::Float(v::<f64>()), E::Text(v::<String>())];
    match x { E::Bool { .. } | E::Int { .. } | E::Float { .. } | E::Text { .. } => {} }
}
fn f172(a: &str) { let _: Option<dml_core::Value> = dml_core::Value::parse(a); }
fn f173() where dml_core::Value: Clone + Debug + DeserializeOwned + Display + JsonSchema + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f174(x: dml_core::Work) {
    type E = dml_core::Work;
    let _: [dml_core::Work; _] = [E::Prepare { problem: v::<dml_core::job::Problem>(), split: v::<dml_core::Split>(), seed: v::<u64>() }, E::Fit { problem: v::<dml_core::job::Problem>(), split: v::<dml_core::Split>(), prepared: v::<dml_core::Digest>(), kind: v::<String>(), params: v::<dml_core::Params>(), seed: v::<u64>(), bag: v::<Option<dml_core::Bag>>() }, E::Evaluate { problem: v::<dml_core::job::Problem>(), models: v::<Vec<(dml_core::Digest, dml_core::Split)>>() }, E::Search { study: v::<dml_core::StudySpec>(), prepared: v::<Vec<dml_core::Digest>>() }, E::Predict { model: v::<dml_core::Digest>(), dataset: v::<dml_core::Digest>() }];
    match x { E::Prepare { .. } | E::Fit { .. } | E::Evaluate { .. } | E::Search { .. } | E::Predict { .. } => {} }
}
fn f175(a: &dml_core::Work) { let _: dml_core::Digest = dml_core::Work::dataset(a); }
fn f176(a: &dml_core::Work) { let _: Vec<dml_core::Digest> = dml_core::Work::blobs(a); }
fn f177(a: &dml_core::Work) { let _: bool = dml_core::Work::can_give_up(a); }
fn f178() where dml_core::Work: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}
fn f179(x: &dml_core::consistency::Summary) { let _: &Vec<(u8, dml_core::Digest)> = x; }

fn f180(a: &mut dml_core::consistency::Sums, b: &dml_core::Digest, c: &dml_core::Digest) { dml_core::consistency::Sums::insert(a, b, c); }
fn f181(a: &mut dml_core::consistency::Sums, b: &dml_core::Digest, c: &dml_core::Digest) { dml_core::consistency::Sums::remove(a, b, c); }
fn f182(a: &dml_core::consistency::Sums) { let _: dml_core::consistency::Summary = dml_core::consistency::Sums::summary(a); }
fn f183() where dml_core::consistency::Sums: Debug + Default + Eq + Send + Sync {}
fn f184(a: &dml_core::consistency::Summary, b: &dml_core::consistency::Summary) { let _: Vec<u8> = dml_core::consistency::differing(a, b); }
fn f185<'a>(a: impl IntoIterator<Item = (dml_core::Digest, &'a dml_core::Record)>) { let _: dml_core::Digest = dml_core::consistency::family(a); }
fn f186(a: &dml_core::Digest) { let _: u8 = dml_core::consistency::part(a); }

fn f187() -> dml_core::dataset::Count { dml_core::dataset::Count { value: v::<String>(), rows: v::<u64>() } }
fn f188() where dml_core::dataset::Count: Clone + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}
const _: usize = dml_core::dataset::MAX_COUNTS;
const _: usize = dml_core::dataset::MAX_DISTINCT;
const _: usize = dml_core::dataset::MAX_STRAY;

fn f189() -> dml_core::dataset::Strays { dml_core::dataset::Strays { rows: v::<u64>(), first: v::<u64>(), value: v::<String>() } }
fn f190() where dml_core::dataset::Strays: Clone + Debug + Default + DeserializeOwned + Display + JsonSchema + Ord + Send + Serialize + Sync {}

fn f191(a: &mut dml_core::id::Digester, b: &[u8]) { dml_core::id::Digester::update(a, b); }
fn f192(a: &dml_core::id::Digester) { let _: dml_core::Digest = dml_core::id::Digester::finish(a); }
fn f193() where dml_core::id::Digester: Default + Send + Sync {}

fn f194() -> dml_core::id::NotADigest { dml_core::id::NotADigest }
fn f195() where dml_core::id::NotADigest: Copy + Debug + Display + Eq + Send + Sync + std::error::Error {}
fn f196(a: impl IntoIterator<Item = dml_core::Digest>) { let _: Vec<dml_core::Digest> = dml_core::id::distinct(a); }

fn f197() -> dml_core::job::Problem { dml_core::job::Problem { task: v::<dml_core::Task>(), dataset: v::<dml_core::Digest>(), target: v::<String>(), features: v::<Vec<String>>(), group: v::<Option<String>>() } }
fn f198() where dml_core::job::Problem: Clone + Debug + DeserializeOwned + PartialEq + PartialOrd + Send + Serialize + Sync {}

fn f199() -> dml_core::lease::Lease { dml_core::lease::Lease { slot: v::<dml_core::lease::Slot>(), root: v::<dml_core::Digest>(), epoch: v::<u64>() } }
fn f200() where dml_core::lease::Lease: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f201(a: Duration, b: u64) { let _: dml_core::lease::Leases = dml_core::lease::Leases::new(a, b); }
fn f202(a: &dml_core::lease::Leases, b: Duration, c: &dml_core::lease::Slot) { let _: bool = dml_core::lease::Leases::is_free(a, b, c); }
fn f203(a: &mut dml_core::lease::Leases, b: Duration, c: dml_core::lease::Slot, d: dml_core::Digest, e: &str) { let _: dml_core::lease::Lease = dml_core::lease::Leases::grant(a, b, c, d, e); }
fn f204(a: &mut dml_core::lease::Leases, b: dml_core::lease::Slot, c: &str) { dml_core::lease::Leases::remember(a, b, c); }
fn f205(a: &dml_core::lease::Leases, b: dml_core::Digest, c: u32) { let _: Option<&str> = dml_core::lease::Leases::last_hands(a, b, c); }
fn f206(a: &mut dml_core::lease::Leases, b: Duration, c: &dml_core::lease::Lease) { let _: bool = dml_core::lease::Leases::renew(a, b, c); }
fn f207(a: &mut dml_core::lease::Leases, b: Duration, c: &dml_core::lease::Lease, d: &str) { dml_core::lease::Leases::adopt(a, b, c, d); }
fn f208(a: &dml_core::lease::Leases, b: dml_core::Digest) { let _: _ = dml_core::lease::Leases::of(a, b); }
fn f209(a: &dml_core::lease::Leases) { let _: BTreeMap<&str, (u32, Duration)> = dml_core::lease::Leases::workers(a); }
fn f210(a: &dml_core::lease::Leases, b: &dml_core::lease::Lease) { let _: Option<&str> = dml_core::lease::Leases::holder(a, b); }
fn f211(a: &dml_core::lease::Leases, b: &dml_core::lease::Lease) { let _: Option<(dml_core::lease::Slot, &str)> = dml_core::lease::Leases::unit_of(a, b); }
fn f212(a: &mut dml_core::lease::Leases, b: dml_core::Digest, c: u32) { dml_core::lease::Leases::move_on(a, b, c); }
fn f213(a: &mut dml_core::lease::Leases, b: Duration, c: &dml_core::lease::Lease, d: Duration) { dml_core::lease::Leases::release(a, b, c, d); }
fn f214(a: &mut dml_core::lease::Leases, b: dml_core::Digest, c: impl std::ops::RangeBounds<u32>) { dml_core::lease::Leases::forget(a, b, c); }
fn f215(a: &mut dml_core::lease::Leases, b: dml_core::Digest) { dml_core::lease::Leases::close(a, b); }
fn f216(a: &mut dml_core::lease::Leases, b: &dml_core::lease::Slot) { dml_core::lease::Leases::done(a, b); }
fn f217(a: &mut dml_core::lease::Leases, b: Duration) { let _: Vec<dml_core::lease::Slot> = dml_core::lease::Leases::expire(a, b); }
fn f218(a: &dml_core::lease::Leases, b: &dml_core::lease::Slot) { let _: u32 = dml_core::lease::Leases::lost(a, b); }
fn f219(a: &mut dml_core::lease::Leases, b: &str, c: bool) { let _: Vec<dml_core::lease::Slot> = dml_core::lease::Leases::release_all(a, b, c); }
fn f220(a: &dml_core::lease::Leases) { let _: Option<Duration> = dml_core::lease::Leases::deadline(a); }
fn f221(a: &dml_core::lease::Leases, b: dml_core::Digest) { let _: u32 = dml_core::lease::Leases::count(a, b); }
fn f222(a: &dml_core::lease::Leases, b: &str) { let _: u32 = dml_core::lease::Leases::held_by(a, b); }
fn f223() where dml_core::lease::Leases: Send + Sync {}
const _: u32 = dml_core::lease::MAX_LOST;

fn f224(x: dml_core::lease::Piece) {
    type E = dml_core::lease::Piece;
    let _: [dml_core::lease::Piece; _] = [E::Unit(v::<u32>()), E::Fold];
    match x { E::Unit { .. } | E::Fold { .. } => {} }
}
fn f225() where dml_core::lease::Piece: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f226() -> dml_core::lease::Slot { dml_core::lease::Slot { job: v::<dml_core::Digest>(), round: v::<u32>(), piece: v::<dml_core::lease::Piece>() } }
fn f227() where dml_core::lease::Slot: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f228() -> dml_core::member::NotANode { dml_core::member::NotANode }
fn f229() where dml_core::member::NotANode: Copy + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f230() where dml_core::member::Place: Copy + Debug + Ord + Send + Sync {}
fn f231<T: PartialOrd>(a: &mut T, b: T) { let _: bool = dml_core::merge::greatest::<T>(a, b); }
fn f232<T: PartialOrd>(a: &mut T, b: T) { let _: bool = dml_core::merge::least::<T>(a, b); }

fn f233() -> dml_core::node::Assignment { dml_core::node::Assignment { lease: v::<dml_core::lease::Lease>(), lease_ms: v::<u64>(), lost: v::<u32>(), spec: v::<dml_core::JobSpec>(), progress: v::<dml_core::Progress>() } }
fn f234() where dml_core::node::Assignment: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f235() -> dml_core::node::Claim { dml_core::node::Claim { worker: v::<String>(), slots: v::<u32>(), capacity: v::<u32>(), have: v::<Vec<dml_core::Digest>>(), wait_ms: v::<u64>(), address: v::<Option<SocketAddr>>() } }
fn f236() where dml_core::node::Claim: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f237() -> dml_core::node::Cursor { dml_core::node::Cursor { created_ms: v::<u64>(), id: v::<dml_core::Digest>() } }
fn f238() where dml_core::node::Cursor: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f239() -> dml_core::node::Done { dml_core::node::Done { jobs_finished: v::<u64>(), jobs_failed: v::<u64>(), pieces: v::<u64>(), repeated: v::<u64>(), leases_granted: v::<u64>(), leases_lost: v::<u64>(), divergences: v::<u64>() } }
fn f240() where dml_core::node::Done: Copy + Debug + Default + Eq + Send + Sync {}

fn f241(x: dml_core::node::Effect) {
    type E = dml_core::node::Effect;
    let _: [dml_core::node::Effect; _] = [E::Persist { write: v::<u64>(), records: v::<Vec<(dml_core::Digest, Option<dml_core::Record>)>>() }, E::Reply(v::<dml_core::node::Ticket>(), v::<dml_core::node::Response>()), E::Discard(v::<Vec<dml_core::Digest>>()), E::Remember(v::<Vec<dml_core::Known>>()), E::Send { to: v::<dml_core::NodeId>(), letter: v::<dml_core::node::Letter>() }];
    match x { E::Persist { .. } | E::Reply { .. } | E::Discard { .. } | E::Remember { .. } | E::Send { .. } => {} }
}
fn f242() where dml_core::node::Effect: Clone + Debug + PartialEq + Send + Sync {}

fn f243() -> dml_core::node::Entry { dml_core::node::Entry { id: v::<dml_core::Digest>(), created_ms: v::<u64>(), record: v::<dml_core::Record>(), leased: v::<u32>() } }
fn f244() where dml_core::node::Entry: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f245(x: dml_core::node::Event) {
    type E = dml_core::node::Event;
    let _: [dml_core::node::Event; _] = [E::Request { ticket: v::<dml_core::node::Ticket>(), request: v::<dml_core::node::Request>(), time_ms: v::<u64>() }, E::Gone(v::<dml_core::node::Ticket>()), E::Persisted(v::<u64>()), E::Letter(v::<dml_core::node::Letter>()), E::Active(v::<dml_core::Member>()), E::Inactive(v::<dml_core::NodeId>()), E::Full(v::<bool>()), E::Tick];
    match x { E::Request { .. } | E::Gone { .. } | E::Persisted { .. } | E::Letter { .. } | E::Active { .. } | E::Inactive { .. } | E::Full { .. } | E::Tick { .. } => {} }
}
fn f246() where dml_core::node::Event: Clone + Debug + PartialEq + Send + Sync {}

fn f247() -> dml_core::node::Family { dml_core::node::Family { root: v::<dml_core::Digest>(), life: v::<u64>(), records: v::<Vec<(dml_core::Digest, dml_core::Record)>>() } }
fn f248() where dml_core::node::Family: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f249() -> dml_core::node::Holder { dml_core::node::Holder { node: v::<dml_core::NodeId>(), address: v::<Option<SocketAddr>>(), active: v::<bool>(), held: v::<dml_core::routing::Held>() } }
fn f250() where dml_core::node::Holder: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f251() -> dml_core::node::LeaseSeen { dml_core::node::LeaseSeen { slot: v::<dml_core::lease::Slot>(), worker: v::<String>(), left_ms: v::<u64>() } }
fn f252() where dml_core::node::LeaseSeen: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f253() -> dml_core::node::Letter { dml_core::node::Letter { v: v::<u8>(), from: v::<dml_core::NodeId>(), generation: v::<u32>(), to: v::<dml_core::NodeId>(), life: v::<u32>(), floor: v::<u64>(), settled: v::<dml_core::node::Ticket>(), trace: v::<Option<String>>(), message: v::<dml_core::node::Message>() } }
fn f254(a: &dml_core::node::Letter) { let _: Vec<dml_core::Digest> = dml_core::node::Letter::blobs(a); }
fn f255() where dml_core::node::Letter: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_core::node::MAX_NAMES;

fn f256(x: dml_core::node::Message) {
    type E = dml_core::node::Message;
    let _: [dml_core::node::Message; _] = [E::Ask { ticket: v::<dml_core::node::Ticket>(), request: v::<Box<dml_core::node::Request>>(), time_ms: v::<u64>() }, E::Answer { ticket: v::<dml_core::node::Ticket>(), response: v::<dml_core::node::Response>() }, E::Withdraw { ticket: v::<dml_core::node::Ticket>() }, E::Offer(v::<dml_core::node::Offer>()), E::Row { version: v::<dml_core::routing::Version>(), since: v::<Option<dml_core::routing::Version>>(), changes: v::<Vec<dml_core::routing::Change>>(), full: v::<bool>() }, E::RowWanted { since: v::<Option<dml_core::routing::Version>>() }, E::Copy { batch: v::<u64>(), families: v::<Vec<dml_core::node::Family>>() }, E::Copied { batch: v::<u64>(), refused: v::<Vec<dml_core::Digest>>() }, E::Handover { root: v::<dml_core::Digest>(), leases: v::<Vec<(dml_core::lease::Lease, dml_core::node::LeaseSeen)>>(), hops: v::<u8>() }, E::Missing { members: v::<Vec<dml_core::Member>>() }, E::Noted { members: v::<Vec<dml_core::NodeId>>() }, E::Compare { number: v::<u64>(), summary: v::<dml_core::consistency::Summary>() }, E::Differ { number: v::<u64>(), parts: v::<Vec<u8>>(), held: v::<Vec<(dml_core::Digest, dml_core::Digest)>>() }, E::Want { roots: v::<Vec<dml_core::Digest>>() }, E::MayBury { dead: v::<Vec<(dml_core::Digest, u64)>>() }, E::Buriable { dead: v::<Vec<(dml_core::Digest, u64)>>() }, E::Bury { dead: v::<Vec<(dml_core::Digest, u64)>>() }];
    match x { E::Ask { .. } | E::Answer { .. } | E::Withdraw { .. } | E::Offer { .. } | E::Row { .. } | E::RowWanted { .. } | E::Copy { .. } | E::Copied { .. } | E::Handover { .. } | E::Missing { .. } | E::Noted { .. } | E::Compare { .. } | E::Differ { .. } | E::Want { .. } | E::MayBury { .. } | E::Buriable { .. } | E::Bury { .. } => {} }
}
fn f257() where dml_core::node::Message: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f258() -> dml_core::node::Offer { dml_core::node::Offer { jobs: v::<u32>(), priority: v::<i32>() } }
fn f259() where dml_core::node::Offer: Copy + Debug + Default + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f260(x: dml_core::node::Outcome) {
    type E = dml_core::node::Outcome;
    let _: [dml_core::node::Outcome; _] = [E::Partial(v::<dml_core::Digest>()), E::State { state: v::<dml_core::Digest>(), finished: v::<bool>() }, E::Failed(v::<String>()), E::Released { pause_ms: v::<u64>() }];
    match x { E::Partial { .. } | E::State { .. } | E::Failed { .. } | E::Released { .. } => {} }
}
fn f261() where dml_core::node::Outcome: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f262(x: dml_core::node::Refusal) {
    type E = dml_core::node::Refusal;
    let _: [dml_core::node::Refusal; _] = [E::NotFound { what: v::<String>(), text: v::<String>() }, E::Ambiguous { text: v::<String>(), count: v::<usize>() }, E::InUse { by: v::<String>() }, E::NotCancellable, E::StaleLease { slot: v::<dml_core::lease::Slot>() }, E::Unreachable { id: v::<dml_core::Digest>(), nodes: v::<String>() }, E::NoAnswer, E::TooFewCopies { copies: v::<u32>(), wanted: v::<u32>() }, E::TooManyUnits, E::TooManyNames];
    match x { E::NotFound { .. } | E::Ambiguous { .. } | E::InUse { .. } | E::NotCancellable { .. } | E::StaleLease { .. } | E::Unreachable { .. } | E::NoAnswer { .. } | E::TooFewCopies { .. } | E::TooManyUnits { .. } | E::TooManyNames { .. } => {} }
}
fn f263() where dml_core::node::Refusal: Clone + Debug + DeserializeOwned + Display + Eq + Send + Serialize + Sync + std::error::Error {}

fn f264(x: dml_core::node::Request) {
    type E = dml_core::node::Request;
    let _: [dml_core::node::Request; _] = [E::Create { body: v::<dml_core::Body>(), name: v::<Option<String>>() }, E::Find { kind: v::<dml_core::Kind>(), text: v::<String>() }, E::List { kind: v::<dml_core::Kind>(), after: v::<Option<dml_core::node::Cursor>>(), limit: v::<usize>(), search: v::<Option<String>>() }, E::Watch { id: v::<dml_core::Digest>(), seen: v::<u64>(), wait_ms: v::<u64>() }, E::Cancel { id: v::<dml_core::Digest>() }, E::Delete { id: v::<dml_core::Digest>(), name: v::<Option<String>>() }, E::Redeem { id: v::<dml_core::Digest>() }, E::Claim(v::<dml_core::node::Claim>()), E::Renew { worker: v::<String>(), leases: v::<Vec<dml_core::lease::Lease>>() }, E::Report { lease: v::<dml_core::lease::Lease>(), outcome: v::<dml_core::node::Outcome>() }, E::Leave { worker: v::<String>(), dead: v::<bool>() }, E::Locate { id: v::<dml_core::Digest>() }, E::Route { id: v::<dml_core::Digest>() }, E::Users { of: v::<Vec<dml_core::Digest>>(), except: v::<dml_core::Digest>() }, E::Leases { id: v::<dml_core::Digest>() }, E::Workers];
    match x { E::Create { .. } | E::Find { .. } | E::List { .. } | E::Watch { .. } | E::Cancel { .. } | E::Delete { .. } | E::Redeem { .. } | E::Claim { .. } | E::Renew { .. } | E::Report { .. } | E::Leave { .. } | E::Locate { .. } | E::Route { .. } | E::Users { .. } | E::Leases { .. } | E::Workers { .. } => {} }
}
fn f265(a: &dml_core::node::Request) { let _: Vec<dml_core::Digest> = dml_core::node::Request::blobs(a); }
fn f266(a: &dml_core::node::Request) { let _: u64 = dml_core::node::Request::wait_ms(a); }
fn f267() where dml_core::node::Request: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f268(x: dml_core::node::Response) {
    type E = dml_core::node::Response;
    let _: [dml_core::node::Response; _] = [E::Created { id: v::<dml_core::Digest>(), new: v::<bool>(), replicas: v::<u32>() }, E::Found(v::<dml_core::Digest>()), E::Page { entries: v::<Vec<dml_core::node::Entry>>(), next: v::<Option<dml_core::node::Cursor>>() }, E::Family { version: v::<u64>(), entries: v::<Vec<dml_core::node::Entry>>() }, E::Work(v::<Vec<dml_core::node::Assignment>>()), E::Lost(v::<Vec<dml_core::lease::Lease>>()), E::Workers(v::<Vec<dml_core::node::WorkerSeen>>()), E::Matches(v::<Vec<(dml_core::Digest, Option<u64>)>>()), E::Route(v::<dml_core::node::Route>()), E::Users(v::<Option<String>>()), E::Leases(v::<Vec<dml_core::node::LeaseSeen>>()), E::Done, E::Refused(v::<dml_core::node::Refusal>())];
    match x { E::Created { .. } | E::Found { .. } | E::Page { .. } | E::Family { .. } | E::Work { .. } | E::Lost { .. } | E::Workers { .. } | E::Matches { .. } | E::Route { .. } | E::Users { .. } | E::Leases { .. } | E::Done { .. } | E::Refused { .. } => {} }
}
fn f269() where dml_core::node::Response: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f270() -> dml_core::node::Route { dml_core::node::Route { root: v::<dml_core::Digest>(), owner: v::<Option<dml_core::NodeId>>(), holders: v::<Vec<dml_core::node::Holder>>(), factor: v::<u32>() } }
fn f271() where dml_core::node::Route: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f272() -> dml_core::node::Settings { dml_core::node::Settings { lease: v::<Duration>(), max_wait: v::<Duration>(), forget_worker: v::<Duration>(), blob_grace: v::<Duration>(), replication: v::<u32>(), write_copies: v::<Option<u32>>(), patience: v::<Duration>(), copy_patience: v::<Duration>(), sweep: v::<Duration>(), bury_after: v::<Duration>(), expects_others: v::<bool>() } }
fn f273() where dml_core::node::Settings: Clone + Debug + Default + Eq + Send + Sync {}

fn f274() -> dml_core::node::Tally { dml_core::node::Tally { data: v::<u64>(), under_replicated: v::<u64>(), jobs_ready: v::<u64>(), jobs_busy: v::<u64>(), leases: v::<u64>(), done: v::<dml_core::node::Done>() } }
fn f275() where dml_core::node::Tally: Copy + Debug + Default + Eq + Send + Sync {}
fn f276(x: &dml_core::node::Ticket) { let _: &u64 = x; }

fn f277() -> dml_core::node::WorkerSeen { dml_core::node::WorkerSeen { worker: v::<String>(), capacity: v::<u32>(), leases: v::<u32>(), age_ms: v::<u64>(), address: v::<Option<SocketAddr>>(), health: v::<dml_core::swim::Health>() } }
fn f278() where dml_core::node::WorkerSeen: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f279(x: dml_core::planted::Bug) {
    type E = dml_core::planted::Bug;
    let _: [dml_core::planted::Bug; _] = [E::AcknowledgesEarly, E::AcknowledgesOneCopy, E::OwnerByText, E::OwnerIsHighest, E::MergeForgetsUnits, E::LesserRoundWins, E::TombstoneGivesWay, E::WallClockLease, E::EpochIgnored, E::FoldsIncompleteRound, E::CountsDeadHolders, E::BuriesUnasked, E::RowWithoutGeneration, E::HearsEarlierLives, E::CopyWithoutBlobs];
    match x { E::AcknowledgesEarly { .. } | E::AcknowledgesOneCopy { .. } | E::OwnerByText { .. } | E::OwnerIsHighest { .. } | E::MergeForgetsUnits { .. } | E::LesserRoundWins { .. } | E::TombstoneGivesWay { .. } | E::WallClockLease { .. } | E::EpochIgnored { .. } | E::FoldsIncompleteRound { .. } | E::CountsDeadHolders { .. } | E::BuriesUnasked { .. } | E::RowWithoutGeneration { .. } | E::HearsEarlierLives { .. } | E::CopyWithoutBlobs { .. } => {} }
}
fn f280() where dml_core::planted::Bug: Copy + Debug + Eq + Send + Sync {}

fn f281() -> dml_core::record::Names { dml_core::record::Names(v::<BTreeMap<String, u64>>()) }
fn f282(a: &dml_core::record::Names) { let _: _ = dml_core::record::Names::all(a); }
fn f283(a: &dml_core::record::Names) { let _: Option<&str> = dml_core::record::Names::latest(a); }
fn f284(a: &dml_core::record::Names) { let _: u64 = dml_core::record::Names::since(a); }
fn f285(a: &dml_core::record::Names, b: &str) { let _: Option<u64> = dml_core::record::Names::given(a, b); }
fn f286(a: &mut dml_core::record::Names, b: String, c: u64) { dml_core::record::Names::give(a, b, c); }
fn f287(a: &mut dml_core::record::Names, b: &str) { let _: bool = dml_core::record::Names::take(a, b); }
fn f288() where dml_core::record::Names: Clone + Debug + Default + DeserializeOwned + Eq + Send + Serialize + Sync + dml_core::Merge {}

fn f289(x: dml_core::record::NotARecord) {
    type E = dml_core::record::NotARecord;
    let _: [dml_core::record::NotARecord; _] = [E::Unreadable, E::Version(v::<u8>())];
    match x { E::Unreadable { .. } | E::Version { .. } => {} }
}
fn f290() where dml_core::record::NotARecord: Copy + Debug + Display + Eq + Send + Sync + std::error::Error {}
const _: u8 = dml_core::record::VERSION;

fn f291() -> dml_core::replication::Candidate { dml_core::replication::Candidate { id: v::<dml_core::NodeId>(), place: v::<dml_core::member::Place>(), load: v::<u64>(), avoided: v::<bool>() } }
fn f292() where dml_core::replication::Candidate: Copy + Debug + Eq + Send + Sync {}
fn f293<'a>(a: impl IntoIterator<Item = (&'a dml_core::Member, bool)>) { let _: Option<dml_core::NodeId> = dml_core::replication::owner(a); }
fn f294(a: dml_core::Digest, b: usize, c: u32, d: &[dml_core::replication::Candidate]) { let _: Vec<dml_core::NodeId> = dml_core::replication::place(a, b, c, d); }
fn f295(a: u32, b: usize) { let _: usize = dml_core::replication::wanted_copies(a, b); }
const fn f296(a: u64, b: u64, c: u64) { std::mem::forget::<u64>(dml_core::rng::below(a, b, c)); }
const fn f297(a: u64, b: u64) { std::mem::forget::<u64>(dml_core::rng::draw(a, b)); }
const fn f298(a: u64) { std::mem::forget::<u64>(dml_core::rng::mix(a)); }
const fn f299(a: u64, b: u64, c: u64) { std::mem::forget::<u64>(dml_core::rng::place(a, b, c)); }
const fn f300(a: u64, b: u64) { std::mem::forget::<f64>(dml_core::rng::unit(a, b)); }

fn f301(x: dml_core::routing::Applied) {
    type E = dml_core::routing::Applied;
    let _: [dml_core::routing::Applied; _] = [E::News(v::<Vec<dml_core::Digest>>()), E::Old, E::Gap(v::<Option<dml_core::routing::Version>>())];
    match x { E::News { .. } | E::Old { .. } | E::Gap { .. } => {} }
}
fn f302() where dml_core::routing::Applied: Debug + Eq + Send + Sync {}

fn f303() -> dml_core::routing::Change { dml_core::routing::Change { datum: v::<dml_core::Digest>(), held: v::<dml_core::routing::Held>() } }
fn f304() where dml_core::routing::Change: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f305(x: dml_core::routing::Held) {
    type E = dml_core::routing::Held;
    let _: [dml_core::routing::Held; _] = [E::Alive, E::Dead, E::Gone];
    match x { E::Alive { .. } | E::Dead { .. } | E::Gone { .. } => {} }
}
fn f306() where dml_core::routing::Held: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f307(a: u32) { let _: dml_core::routing::OwnRow = dml_core::routing::OwnRow::new(a); }
fn f308(a: &dml_core::routing::OwnRow) { let _: dml_core::routing::Version = dml_core::routing::OwnRow::version(a); }
fn f309(a: &mut dml_core::routing::OwnRow) { dml_core::routing::OwnRow::advance(a); }
fn f310(a: &mut dml_core::routing::OwnRow, b: dml_core::Digest, c: dml_core::routing::Held) { let _: bool = dml_core::routing::OwnRow::set(a, b, c); }
fn f311(a: &dml_core::routing::OwnRow, b: Option<dml_core::routing::Version>, c: usize) { let _: (Option<dml_core::routing::Version>, Vec<dml_core::routing::Change>, dml_core::routing::Version) = dml_core::routing::OwnRow::since(a, b, c); }
fn f312() where dml_core::routing::OwnRow: Debug + Send + Sync {}

fn f313(a: &dml_core::routing::Routing, b: &dml_core::Digest) { let _: &[(dml_core::NodeId, dml_core::routing::Held)] = dml_core::routing::Routing::holders(a, b); }
fn f314(a: &dml_core::routing::Routing, b: dml_core::NodeId, c: &dml_core::Digest) { let _: Option<dml_core::routing::Held> = dml_core::routing::Routing::held(a, b, c); }
fn f315(a: &dml_core::routing::Routing) { let _: _ = dml_core::routing::Routing::data(a); }
fn f316(a: &dml_core::routing::Routing, b: dml_core::NodeId) { let _: u64 = dml_core::routing::Routing::load(a, b); }
fn f317(a: &dml_core::routing::Routing, b: dml_core::NodeId) { let _: Option<dml_core::routing::Version> = dml_core::routing::Routing::version(a, b); }
fn f318(a: &mut dml_core::routing::Routing, b: dml_core::NodeId, c: dml_core::routing::Change) { dml_core::routing::Routing::set(a, b, c); }
fn f319(a: &mut dml_core::routing::Routing, b: dml_core::NodeId, c: Option<dml_core::routing::Version>, d: &[dml_core::routing::Change], e: dml_core::routing::Version) { let _: dml_core::routing::Applied = dml_core::routing::Routing::apply(a, b, c, d, e); }
fn f320(a: &mut dml_core::routing::Routing, b: dml_core::NodeId) { let _: Vec<dml_core::Digest> = dml_core::routing::Routing::forget(a, b); }
fn f321() where dml_core::routing::Routing: Debug + Default + Send + Sync {}

fn f322() -> dml_core::routing::Version { dml_core::routing::Version { generation: v::<u32>(), change: v::<u64>() } }
fn f323() where dml_core::routing::Version: Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync {}

fn f324(a: &mut dml_core::schedule::Shares, b: dml_core::Digest, c: dml_core::schedule::Standing) { dml_core::schedule::Shares::open(a, b, c); }
fn f325(a: &mut dml_core::schedule::Shares, b: &dml_core::Digest) { dml_core::schedule::Shares::close(a, b); }
fn f326(a: &mut dml_core::schedule::Shares, b: &dml_core::Digest) { dml_core::schedule::Shares::serve(a, b); }
fn f327(a: &mut dml_core::schedule::Shares, b: &dml_core::Digest) { dml_core::schedule::Shares::wake(a, b); }
fn f328(a: &mut dml_core::schedule::Shares, b: &dml_core::Digest) { dml_core::schedule::Shares::rest(a, b); }
fn f329(a: &dml_core::schedule::Shares, b: &[dml_core::Digest]) { let _: Option<dml_core::Digest> = dml_core::schedule::Shares::next(a, b); }
fn f330(a: &dml_core::schedule::Shares, b: &dml_core::Digest) { let _: bool = dml_core::schedule::Shares::is_open(a, b); }
fn f331(a: &dml_core::schedule::Shares) { let _: (u32, i32) = dml_core::schedule::Shares::ready(a); }
fn f332() where dml_core::schedule::Shares: Default + Send + Sync {}

fn f333() -> dml_core::schedule::Standing { dml_core::schedule::Standing { priority: v::<i32>(), created_ms: v::<u64>(), dataset: v::<dml_core::Digest>() } }
fn f334() where dml_core::schedule::Standing: Copy + Debug + Eq + Send + Sync {}
fn f335(x: &dml_core::schedule::Turn) { let _: &(std::cmp::Reverse<i32>, u64, std::cmp::Reverse<bool>, u64, dml_core::Digest) = x; }
const _: [dml_core::sim::Fault; 32] = dml_core::sim::FAULTS;

fn f336(x: dml_core::sim::Fault) {
    type E = dml_core::sim::Fault;
    let _: [dml_core::sim::Fault; _] = [E::Loss, E::Delay, E::Reorder, E::Duplicate, E::LateDuplicate, E::OneWayCut, E::Partition, E::Flapping, E::Crash, E::CrashInPersist, E::TornWrite, E::Restart, E::DiskLoss, E::Pause, E::SlowNode, E::ClockOffset, E::ClockDrift, E::ClockJump, E::DiskFull, E::SlowDisk, E::BitRot, E::FalseDeath, E::Disagreement, E::WrongBytes, E::WorkerKilled, E::WorkerStalled, E::WorkerLeft, E::ClientGone, E::FetchFails, E::DnsEmpty, E::DnsStale, E::DnsWrong];
    match x { E::Loss { .. } | E::Delay { .. } | E::Reorder { .. } | E::Duplicate { .. } | E::LateDuplicate { .. } | E::OneWayCut { .. } | E::Partition { .. } | E::Flapping { .. } | E::Crash { .. } | E::CrashInPersist { .. } | E::TornWrite { .. } | E::Restart { .. } | E::DiskLoss { .. } | E::Pause { .. } | E::SlowNode { .. } | E::ClockOffset { .. } | E::ClockDrift { .. } | E::ClockJump { .. } | E::DiskFull { .. } | E::SlowDisk { .. } | E::BitRot { .. } | E::FalseDeath { .. } | E::Disagreement { .. } | E::WrongBytes { .. } | E::WorkerKilled { .. } | E::WorkerStalled { .. } | E::WorkerLeft { .. } | E::ClientGone { .. } | E::FetchFails { .. } | E::DnsEmpty { .. } | E::DnsStale { .. } | E::DnsWrong { .. } => {} }
}
fn f337() where dml_core::sim::Fault: Copy + Debug + Ord + Send + Sync {}

fn f338(x: dml_core::sim::Invariant) {
    type E = dml_core::sim::Invariant;
    let _: [dml_core::sim::Invariant; _] = [E::AcknowledgedIsDurable, E::ReplicasAgree, E::OneLeaseHolder, E::SameBytes, E::BoundedRework, E::DeletedStaysDeleted, E::Bounded, E::RecordsGrow, E::BlobsAreThere, E::Liveness, E::Watchdog];
    match x { E::AcknowledgedIsDurable { .. } | E::ReplicasAgree { .. } | E::OneLeaseHolder { .. } | E::SameBytes { .. } | E::BoundedRework { .. } | E::DeletedStaysDeleted { .. } | E::Bounded { .. } | E::RecordsGrow { .. } | E::BlobsAreThere { .. } | E::Liveness { .. } | E::Watchdog { .. } => {} }
}
fn f339(a: dml_core::sim::Invariant) { let _: &'static str = dml_core::sim::Invariant::name(a); }
fn f340() where dml_core::sim::Invariant: Copy + Debug + Ord + Send + Sync {}

fn f341() -> dml_core::sim::Report { dml_core::sim::Report { seed: v::<u64>(), nodes: v::<usize>(), events: v::<u64>(), time: v::<Duration>(), pieces: v::<u64>(), faults: v::<BTreeMap<dml_core::sim::Fault, u64>>(), sometimes: v::<BTreeMap<dml_core::sim::Sometimes, u64>>() } }
fn f342() where dml_core::sim::Report: Clone + Debug + Eq + Send + Sync {}
const _: [dml_core::sim::Sometimes; 32] = dml_core::sim::SOMETIMES;

fn f343() -> dml_core::sim::Setup { dml_core::sim::Setup { nodes: v::<Option<u32>>(), workers: v::<u32>(), settings: v::<dml_core::node::Settings>(), storm: v::<Duration>(), faults: v::<Option<Vec<dml_core::sim::Fault>>>(), swim_once_in: v::<u32>(), trace: v::<Option<fn(&str)>>() } }
fn f344() where dml_core::sim::Setup: Clone + Debug + Default + Send + Sync {}

fn f345(x: dml_core::sim::Sometimes) {
    type E = dml_core::sim::Sometimes;
    let _: [dml_core::sim::Sometimes; _] = [E::BothSidesFinished, E::OwnerDiedWithLeases, E::TombstoneMetLiveCopy, E::CopyReplanned, E::LateDuplicateAfterBurial, E::LetterOfEarlierLife, E::MergedBothWays, E::FullWhileWriting, E::WrittenBesideFullDisk, E::Buried, E::DiskLost, E::DiedWhileWriting, E::OldReplicaReturned, E::RoutedOn, E::NameTaken, E::WorkFromElsewhere, E::TwoOwners, E::ResultNotNeeded, E::LeaseLost, E::BlobMended, E::LetterWaitedForBlobs, E::BlobsDidNotCome, E::WrongBytesRefused, E::MadeAgain, E::TakenUpAgain, E::LettersAfterSleep, E::FullyCopied, E::FewerCopies, E::Unreachable, E::ActedOnMany, E::RoundsAtOnce, E::WentOn];
    match x { E::BothSidesFinished { .. } | E::OwnerDiedWithLeases { .. } | E::TombstoneMetLiveCopy { .. } | E::CopyReplanned { .. } | E::LateDuplicateAfterBurial { .. } | E::LetterOfEarlierLife { .. } | E::MergedBothWays { .. } | E::FullWhileWriting { .. } | E::WrittenBesideFullDisk { .. } | E::Buried { .. } | E::DiskLost { .. } | E::DiedWhileWriting { .. } | E::OldReplicaReturned { .. } | E::RoutedOn { .. } | E::NameTaken { .. } | E::WorkFromElsewhere { .. } | E::TwoOwners { .. } | E::ResultNotNeeded { .. } | E::LeaseLost { .. } | E::BlobMended { .. } | E::LetterWaitedForBlobs { .. } | E::BlobsDidNotCome { .. } | E::WrongBytesRefused { .. } | E::MadeAgain { .. } | E::TakenUpAgain { .. } | E::LettersAfterSleep { .. } | E::FullyCopied { .. } | E::FewerCopies { .. } | E::Unreachable { .. } | E::ActedOnMany { .. } | E::RoundsAtOnce { .. } | E::WentOn { .. } => {} }
}
fn f346() where dml_core::sim::Sometimes: Copy + Debug + Ord + Send + Sync {}

fn f347() -> dml_core::sim::Violation { dml_core::sim::Violation { invariant: v::<dml_core::sim::Invariant>(), what: v::<String>(), seed: v::<u64>(), time: v::<Duration>(), trail: v::<Vec<String>>() } }
fn f348() where dml_core::sim::Violation: Clone + Debug + Display + Eq + Send + Sync + std::error::Error {}
fn f349(a: u64, b: &dml_core::sim::Setup) { let _: Result<dml_core::sim::Report, dml_core::sim::Violation> = dml_core::sim::run(a, b); }

fn f350() -> dml_core::study::StudyStatus { dml_core::study::StudyStatus { state: v::<dml_core::training::State>(), permille: v::<u32>(), error: v::<Option<String>>() } }
fn f351() where dml_core::study::StudyStatus: Clone + Debug + PartialEq + Send + Sync {}

fn f352(x: dml_core::swim::Effect) {
    type E = dml_core::swim::Effect;
    let _: [dml_core::swim::Effect; _] = [E::Send { to: v::<dml_core::Member>(), datagram: v::<Vec<u8>>() }, E::Greet(v::<SocketAddr>()), E::Active(v::<dml_core::Member>()), E::Inactive { id: v::<dml_core::NodeId>(), left: v::<bool>() }];
    match x { E::Send { .. } | E::Greet { .. } | E::Active { .. } | E::Inactive { .. } => {} }
}
fn f353() where dml_core::swim::Effect: Clone + Debug + Eq + Send + Sync {}

fn f354(x: dml_core::swim::Event) {
    type E = dml_core::swim::Event;
    let _: [dml_core::swim::Event; _] = [E::Datagram(v::<Vec<u8>>()), E::Discovered(v::<Vec<SocketAddr>>()), E::Greeted(v::<dml_core::Member>()), E::Refused(v::<dml_core::NodeId>()), E::Answered(v::<dml_core::NodeId>()), E::Leave, E::Tick];
    match x { E::Datagram { .. } | E::Discovered { .. } | E::Greeted { .. } | E::Refused { .. } | E::Answered { .. } | E::Leave { .. } | E::Tick { .. } => {} }
}
fn f355() where dml_core::swim::Event: Clone + Debug + Eq + Send + Sync {}

fn f356(x: dml_core::swim::Health) {
    type E = dml_core::swim::Health;
    let _: [dml_core::swim::Health; _] = [E::Active, E::Suspected, E::Failed, E::Left];
    match x { E::Active { .. } | E::Suspected { .. } | E::Failed { .. } | E::Left { .. } => {} }
}
fn f357(a: dml_core::swim::Health) { let _: bool = dml_core::swim::Health::is_active(a); }
fn f358() where dml_core::swim::Health: Copy + Debug + Default + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f359() -> dml_core::swim::Seen { dml_core::swim::Seen { member: v::<dml_core::Member>(), health: v::<dml_core::swim::Health>(), heard: v::<Duration>() } }
fn f360() where dml_core::swim::Seen: Copy + Debug + Eq + Send + Sync {}

fn f361() -> dml_core::swim::Settings { dml_core::swim::Settings { period: v::<Duration>(), rtt: v::<Duration>(), suspicion: v::<Duration>(), refusal: v::<Duration>(), gossip: v::<Duration>(), gossip_to: v::<usize>(), repeats: v::<u8>(), helpers: v::<usize>(), join: v::<Duration>(), announce: v::<Duration>(), feed: v::<Duration>(), greet_to: v::<usize>() } }
fn f362() { let _: dml_core::swim::Settings = dml_core::swim::Settings::large(); }
fn f363() where dml_core::swim::Settings: Copy + Debug + Default + Eq + Send + Sync {}

fn f364(a: dml_core::Member, b: dml_core::swim::Settings, c: u64, d: impl IntoIterator<Item = dml_core::Member>) { let _: dml_core::swim::Swim = dml_core::swim::Swim::new(a, b, c, d); }
fn f365(a: &mut dml_core::swim::Swim, b: Duration, c: dml_core::swim::Event) { let _: Vec<dml_core::swim::Effect> = dml_core::swim::Swim::handle(a, b, c); }
fn f366(a: &dml_core::swim::Swim, b: Duration) { let _: Option<Duration> = dml_core::swim::Swim::deadline(a, b); }
fn f367(a: &dml_core::swim::Swim) { let _: _ = dml_core::swim::Swim::nodes(a); }
fn f368() where dml_core::swim::Swim: Send + Sync {}
fn f369(a: &[u8]) { let _: Option<dml_core::NodeId> = dml_core::swim::sender(a); }
const _: u32 = dml_core::training::MAX_FOLDS;
const _: usize = dml_core::training::MAX_MODELS;

fn f370() -> dml_core::training::ModelStatus { dml_core::training::ModelStatus { state: v::<dml_core::training::State>(), permille: v::<u32>(), model: v::<Option<dml_core::Digest>>(), report: v::<Option<dml_core::Digest>>(), error: v::<Option<String>>() } }
fn f371() where dml_core::training::ModelStatus: Clone + Debug + PartialEq + Send + Sync {}

fn f372(x: dml_core::training::State) {
    type E = dml_core::training::State;
    let _: [dml_core::training::State; _] = [E::Queued, E::Running, E::Succeeded, E::Failed, E::Cancelled];
    match x { E::Queued { .. } | E::Running { .. } | E::Succeeded { .. } | E::Failed { .. } | E::Cancelled { .. } => {} }
}
fn f373(a: dml_core::training::State) { let _: bool = dml_core::training::State::is_final(a); }
fn f374() where dml_core::training::State: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}
fn f375<'a>(a: &dml_core::TrainingSpec, b: dml_core::Digest, c: impl Fn(&dml_core::Digest) -> Option<&'a dml_core::Job>) { let _: Vec<dml_core::JobSpec> = dml_core::training::reconcile(a, b, c); }
fn f376(a: &[dml_core::training::ModelStatus]) { let _: dml_core::training::State = dml_core::training::state_of(a); }

// Types with several paths.
const _: fn(dml_core::Bag) -> dml_core::ensemble::Bag = |x| x;
const _: fn(dml_core::Body) -> dml_core::record::Body = |x| x;
const _: fn(dml_core::Chunk) -> dml_core::dataset::Chunk = |x| x;
const _: fn(dml_core::Column) -> dml_core::dataset::Column = |x| x;
const _: fn(dml_core::ColumnType) -> dml_core::dataset::ColumnType = |x| x;
const _: fn(dml_core::Dataset) -> dml_core::dataset::Dataset = |x| x;
const _: fn(dml_core::Digest) -> dml_core::id::Digest = |x| x;
const _: fn(dml_core::Dimension) -> dml_core::study::Dimension = |x| x;
const _: fn(dml_core::EnsembleSpec) -> dml_core::ensemble::EnsembleSpec = |x| x;
const _: fn(dml_core::Job) -> dml_core::job::Job = |x| x;
const _: fn(dml_core::JobSpec) -> dml_core::job::JobSpec = |x| x;
const _: fn(dml_core::Kind) -> dml_core::record::Kind = |x| x;
const _: fn(dml_core::Known) -> dml_core::member::Known = |x| x;
const _: fn(dml_core::Member) -> dml_core::member::Member = |x| x;
const _: fn(dml_core::Method) -> dml_core::ensemble::Method = |x| x;
const _: fn(dml_core::ModelSpec) -> dml_core::training::ModelSpec = |x| x;
const _: fn(dml_core::Node) -> dml_core::node::Node = |x| x;
const _: fn(dml_core::NodeId) -> dml_core::member::NodeId = |x| x;
const _: fn(dml_core::Params) -> dml_core::param::Params = |x| x;
const _: fn(dml_core::Plan) -> dml_core::job::Plan = |x| x;
const _: fn(dml_core::Progress) -> dml_core::job::Progress = |x| x;
const _: fn(dml_core::Record) -> dml_core::record::Record = |x| x;
const _: fn(dml_core::Revocation) -> dml_core::revocation::Revocation = |x| x;
const _: fn(dml_core::Scope) -> dml_core::token::Scope = |x| x;
const _: fn(dml_core::Space) -> dml_core::study::Space = |x| x;
const _: fn(dml_core::Split) -> dml_core::split::Split = |x| x;
const _: fn(dml_core::Strategy) -> dml_core::study::Strategy = |x| x;
const _: fn(dml_core::Study) -> dml_core::study::Study = |x| x;
const _: fn(dml_core::StudySpec) -> dml_core::study::StudySpec = |x| x;
const _: fn(dml_core::Summary) -> dml_core::dataset::Summary = |x| x;
const _: fn(dml_core::Task) -> dml_core::job::Task = |x| x;
const _: fn(dml_core::Token) -> dml_core::token::Token = |x| x;
const _: fn(dml_core::Training) -> dml_core::training::Training = |x| x;
const _: fn(dml_core::TrainingSpec) -> dml_core::training::TrainingSpec = |x| x;
const _: fn(dml_core::Validation) -> dml_core::training::Validation = |x| x;
const _: fn(dml_core::Value) -> dml_core::param::Value = |x| x;
const _: fn(dml_core::Work) -> dml_core::job::Work = |x| x;
