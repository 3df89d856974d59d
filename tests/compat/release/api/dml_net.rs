// Generated from the rustdoc JSON of dml-net 0.1.0. Frozen: see tests/compat/README.md.

use super::*;

const _: () = { use dml_net::{Client, ClientError, Cluster, Db, Peer, Problem, Worker, addresses, api, client, cluster, db, discover, dns, handshake, identity, link, logs, membership, peer, problem, serve, trace, view, words, worker}; };
const _: () = { use dml_net::addresses::{Addresses, MOST, NotAddresses, plausible, read, replace}; };
const _: () = { use dml_net::api::{GONE}; };
const _: () = { use dml_net::client::{Body, Client, ClientError, Piece, escape}; };
const _: () = { use dml_net::cluster::{Cluster, Options}; };
const _: () = { use dml_net::db::{Db, DbError, KEEP_FREE, Network, Options, Settings, become_node, node_id}; };
const _: () = { use dml_net::discover::{Discover, Discovery, Dns, Fixed, NotAPlace, PORT, Place, Save}; };
const _: () = { use dml_net::dns::{Resolver, look_up}; };
const _: () = { use dml_net::handshake::{CLUSTER, ClusterId, Greeting, Hello, PATH, VERSION, greet}; };
const _: () = { use dml_net::identity::{Caller, ClusterKey, Credentials, Identity, IdentityError, JoinError, JoinToken, Name, NotAJoinToken, NotASecret, Party, Revoked, Secret, Trust, join, scope}; };
const _: () = { use dml_net::link::{Link, LinkError}; };
const _: () = { use dml_net::logs::{Level, Line, Logs}; };
const _: () = { use dml_net::membership::{Change, Membership, Neighbour}; };
const _: () = { use dml_net::peer::{Dial, InProcess, Peer, PeerError, http, https, over}; };
const _: () = { use dml_net::problem::{Problem}; };
const _: () = { use dml_net::serve::{Limits, NotAnOrigin, Origin, Server, serve}; };
const _: () = { use dml_net::trace::{Trace}; };
const _: () = { use dml_net::view::{Created, DatasetView, DiskView, EnsemblePredictions, EnsembleView, FeatureView, HolderView, Kept, LeaseView, MemberError, MemberView, ModelView, NewEnsemble, NewEvaluation, NewFit, NewModel, NewPrediction, NewRevocation, NewSpace, NewStudy, NewToken, NewTraining, NewValidation, NodeView, Page, Paging, PredictedRows, PredictionView, Range, RevocationView, Role, RoutingView, RowsToPredict, RowsView, Sought, Step, StudyView, TokenView, TrainedView, TrainingView, TrialsView, Tried, report}; };
const _: () = { use dml_net::words::{LONGEST_NAME, ago, count, counted, decimals, interval, is_nameable, metric, number, size, span, until}; };
const _: () = { use dml_net::worker::{Options, Worker}; };

async fn f944(a: &dml_net::Client) { let _: Result<(), dml_net::ClientError> = dml_net::Client::alive(a).await; }
fn f945(a: impl IntoIterator<Item = dml_net::Peer>) { let _: dml_net::Client = dml_net::Client::new(a); }
fn f946(a: &str) { let _: Result<dml_net::Client, dml_net::ClientError> = dml_net::Client::http(a); }
fn f947(a: &str, b: &dml_net::identity::Trust, c: Option<&dml_net::identity::Secret>) { let _: Result<dml_net::Client, dml_net::ClientError> = dml_net::Client::https(a, b, c); }
async fn f948(a: &dml_net::Client, b: &str, c: &str, d: impl futures_util::Stream<Item = dml_net::client::Piece> + Send + 'static) { let _: Result<dml_net::view::DatasetView, dml_net::ClientError> = dml_net::Client::upload(a, b, c, d).await; }
async fn f949(a: &dml_net::Client, b: &str, c: axum::body::Body) { let _: Result<dml_net::view::DatasetView, dml_net::ClientError> = dml_net::Client::upload_form(a, b, c).await; }
async fn f950(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::DatasetView>, dml_net::ClientError> = dml_net::Client::datasets(a, b).await; }
async fn f951(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::DatasetView, dml_net::ClientError> = dml_net::Client::dataset(a, b).await; }
async fn f952(a: &dml_net::Client, b: &str) { let _: Result<axum::body::Body, dml_net::ClientError> = dml_net::Client::content(a, b).await; }
async fn f953(a: &dml_net::Client, b: &str, c: u64, d: u64) { let _: Result<dml_net::view::RowsView, dml_net::ClientError> = dml_net::Client::rows(a, b, c, d).await; }
async fn f954(a: &dml_net::Client, b: &dml_net::view::NewTraining) { let _: Result<dml_net::view::TrainingView, dml_net::ClientError> = dml_net::Client::train(a, b).await; }
async fn f955(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::TrainingView>, dml_net::ClientError> = dml_net::Client::trainings(a, b).await; }
async fn f956(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::TrainingView, dml_net::ClientError> = dml_net::Client::training(a, b).await; }
async fn f957(a: &dml_net::Client, b: &str, c: impl FnMut(&dml_net::view::TrainingView)) { let _: Result<dml_net::view::TrainingView, dml_net::ClientError> = dml_net::Client::watch(a, b, c).await; }
async fn f958(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::TrainingView, dml_net::ClientError> = dml_net::Client::cancel(a, b).await; }
async fn f959(a: &dml_net::Client, b: &dml_net::view::NewStudy) { let _: Result<dml_net::view::StudyView, dml_net::ClientError> = dml_net::Client::tune(a, b).await; }
async fn f960(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::StudyView>, dml_net::ClientError> = dml_net::Client::studies(a, b).await; }
async fn f961(a: &dml_net::Client, b: &str, c: Duration) { let _: Result<dml_net::view::StudyView, dml_net::ClientError> = dml_net::Client::study(a, b, c).await; }
async fn f962(a: &dml_net::Client, b: &str, c: impl FnMut(&dml_net::view::StudyView)) { let _: Result<dml_net::view::StudyView, dml_net::ClientError> = dml_net::Client::watch_study(a, b, c).await; }
async fn f963(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::TrialsView, dml_net::ClientError> = dml_net::Client::trials(a, b).await; }
async fn f964(a: &dml_net::Client, b: &str) { let _: Result<bytes::Bytes, dml_net::ClientError> = dml_net::Client::trials_csv(a, b).await; }
async fn f965(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::StudyView, dml_net::ClientError> = dml_net::Client::cancel_study(a, b).await; }
async fn f966(a: &dml_net::Client, b: dml_core::Kind, c: &str) { let _: Result<Option<dml_net::view::Kept>, dml_net::ClientError> = dml_net::Client::delete(a, b, c).await; }
async fn f967(a: &dml_net::Client) { let _: Result<serde_json::Value, dml_net::ClientError> = dml_net::Client::kinds(a).await; }
async fn f968(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::ModelView>, dml_net::ClientError> = dml_net::Client::models(a, b).await; }
async fn f969(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::ModelView, dml_net::ClientError> = dml_net::Client::model(a, b).await; }
async fn f970(a: &dml_net::Client, b: &str, c: &str) { let _: Result<bytes::Bytes, dml_net::ClientError> = dml_net::Client::download(a, b, c).await; }
async fn f971(a: &dml_net::Client, b: &str, c: bytes::Bytes) { let _: Result<bytes::Bytes, dml_net::ClientError> = dml_net::Client::predict_csv(a, b, c).await; }
async fn f972(a: &dml_net::Client, b: &str, c: &dml_net::view::RowsToPredict) { let _: Result<dml_net::view::PredictedRows, dml_net::ClientError> = dml_net::Client::predict_rows(a, b, c).await; }
async fn f973(a: &dml_net::Client, b: &str, c: &str) { let _: Result<dml_compute::metrics::Report, dml_net::ClientError> = dml_net::Client::evaluate(a, b, c).await; }
async fn f974(a: &dml_net::Client, b: &dml_net::view::NewFit) { let _: Result<dml_net::view::EnsembleView, dml_net::ClientError> = dml_net::Client::fit_ensemble(a, b).await; }
async fn f975(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::EnsembleView, dml_net::ClientError> = dml_net::Client::evaluate_ensemble(a, b).await; }
async fn f976(a: &dml_net::Client, b: &str, c: &dml_net::view::RowsToPredict) { let _: Result<dml_net::view::EnsemblePredictions, dml_net::ClientError> = dml_net::Client::predict_ensemble(a, b, c).await; }
async fn f977(a: &dml_net::Client, b: &str, c: &str, d: &str) { let _: Result<(axum::body::Body, Option<String>), dml_net::ClientError> = dml_net::Client::predict_dataset_together(a, b, c, d).await; }
async fn f978(a: &dml_net::Client, b: &dml_net::view::NewPrediction) { let _: Result<dml_net::view::PredictionView, dml_net::ClientError> = dml_net::Client::predict(a, b).await; }
async fn f979(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::PredictionView>, dml_net::ClientError> = dml_net::Client::predictions(a, b).await; }
async fn f980(a: &dml_net::Client, b: &str, c: u64) { let _: Result<dml_net::view::PredictionView, dml_net::ClientError> = dml_net::Client::prediction(a, b, c).await; }
async fn f981(a: &dml_net::Client, b: &str, c: impl FnMut(&dml_net::view::PredictionView)) { let _: Result<dml_net::view::PredictionView, dml_net::ClientError> = dml_net::Client::watch_prediction(a, b, c).await; }
async fn f982(a: &dml_net::Client, b: &str, c: &str) { let _: Result<axum::body::Body, dml_net::ClientError> = dml_net::Client::results(a, b, c).await; }
async fn f983(a: &dml_net::Client, b: &dml_net::view::NewToken) { let _: Result<dml_net::view::TokenView, dml_net::ClientError> = dml_net::Client::create_token(a, b).await; }
async fn f984(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::TokenView>, dml_net::ClientError> = dml_net::Client::tokens(a, b).await; }
async fn f985(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::NewRevocation, dml_net::ClientError> = dml_net::Client::revoke(a, b).await; }
async fn f986(a: &dml_net::Client, b: &dml_net::view::Paging) { let _: Result<dml_net::view::Page<dml_net::view::RevocationView>, dml_net::ClientError> = dml_net::Client::revocations(a, b).await; }
async fn f987(a: &dml_net::Client) { let _: Result<Vec<dml_net::view::NodeView>, dml_net::ClientError> = dml_net::Client::nodes(a).await; }
async fn f988(a: &dml_net::Client, b: dml_net::logs::Level, c: usize) { let _: Result<Vec<dml_net::logs::Line>, dml_net::ClientError> = dml_net::Client::logs(a, b, c).await; }
async fn f989(a: &dml_net::Client) { let _: Result<serde_json::Value, dml_net::ClientError> = dml_net::Client::openapi(a).await; }
async fn f990(a: &dml_net::Client, b: &str) { let _: Result<dml_net::view::RoutingView, dml_net::ClientError> = dml_net::Client::routing(a, b).await; }
fn f991() where dml_net::Client: Clone + Send + Sync {}

fn f992(x: dml_net::ClientError) {
    type E = dml_net::ClientError;
    let _: [dml_net::ClientError; _] = [E::Problem(v::<dml_net::Problem>()), E::NoAnswer(v::<dml_net::peer::PeerError>()), E::Garbled(v::<String>())];
}
fn f993() where dml_net::ClientError: Debug + Display + From<dml_net::Problem> + From<dml_net::peer::PeerError> + Send + Sync + std::error::Error {}

fn f994(a: dml_net::cluster::Options) { let _: Result<dml_net::Cluster, dml_net::db::DbError> = dml_net::Cluster::start(a); }
fn f995(a: &dml_net::Cluster) { let _: dml_net::Client = dml_net::Cluster::client(a); }
fn f996(a: &dml_net::Cluster) { let _: &[dml_net::Db] = dml_net::Cluster::dbs(a); }
fn f997(a: &mut dml_net::Cluster, b: usize) { dml_net::Cluster::kill_db(a, b); }
fn f998(a: &dml_net::Cluster) { let _: &[dml_net::Worker] = dml_net::Cluster::workers(a); }
async fn f999(a: &dml_net::Cluster) { let _: Arc<dml_net::db::DbError> = dml_net::Cluster::failed(a).await; }
async fn f1000(a: dml_net::Cluster) { dml_net::Cluster::stop(a).await; }
async fn f1001(a: &dml_net::Cluster) { dml_net::Cluster::stop_workers(a).await; }
fn f1002() where dml_net::Cluster: Send + Sync {}

fn f1003(a: impl AsRef<std::path::Path>) { let _: Result<dml_net::Db, dml_net::db::DbError> = dml_net::Db::open(a); }
fn f1004() { let _: Result<dml_net::Db, dml_net::db::DbError> = dml_net::Db::in_memory(); }
fn f1005(a: Arc<dyn dml_store::Store>, b: dml_net::db::Options) { let _: Result<dml_net::Db, dml_net::db::DbError> = dml_net::Db::start(a, b); }
fn f1006(a: &dml_net::Db) { let _: &str = dml_net::Db::id(a); }
fn f1007(a: &dml_net::Db) { let _: SocketAddr = dml_net::Db::address(a); }
fn f1008(a: &dml_net::Db) { let _: axum::Router = dml_net::Db::router(a); }
async fn f1009(a: &dml_net::Db, b: dml_core::node::Request) { let _: Result<dml_core::node::Response, dml_net::db::DbError> = dml_net::Db::ask(a, b).await; }
fn f1010(a: &dml_net::Db) { let _: Vec<dml_net::membership::Neighbour> = dml_net::Db::neighbours(a); }
async fn f1011(a: &dml_net::Db) { dml_net::Db::leave(a).await; }
async fn f1012(a: &dml_net::Db) { let _: Arc<dml_net::db::DbError> = dml_net::Db::failed(a).await; }
fn f1013() where dml_net::Db: Clone + Send + Sync {}

fn f1014(a: axum::Router) { let _: dml_net::Peer = dml_net::Peer::router(a); }
fn f1015(a: &str) { let _: Result<dml_net::Peer, dml_net::peer::PeerError> = dml_net::Peer::http(a); }
fn f1016(a: &str, b: &dml_net::identity::Trust) { let _: Result<dml_net::Peer, dml_net::peer::PeerError> = dml_net::Peer::https(a, b); }
fn f1017<C>(a: &str, b: C) where C: hyper_util::client::legacy::connect::Connect + Clone + Send + Sync + 'static { let _: Result<dml_net::Peer, dml_net::peer::PeerError> = dml_net::Peer::with_connector::<C>(a, b); }
fn f1018(a: dml_net::Peer, b: impl hyper::http::header::IntoHeaderName, c: hyper::header::HeaderValue) { let _: dml_net::Peer = dml_net::Peer::telling(a, b, c); }
fn f1019(a: &dml_net::Peer) { let _: Option<&str> = dml_net::Peer::address(a); }
async fn f1020(a: &dml_net::Peer, b: hyper::Request<axum::body::Body>) { let _: Result<hyper::Response<axum::body::Body>, dml_net::peer::PeerError> = dml_net::Peer::call(a, b).await; }
fn f1021() where dml_net::Peer: Clone + Send + Sync {}

fn f1022() -> dml_net::Problem { dml_net::Problem { r#type: v::<String>(), title: v::<String>(), status: v::<u16>(), code: v::<String>(), detail: v::<String>(), row: v::<Option<u64>>(), column: v::<Option<String>>() } }
fn f1023(a: hyper::StatusCode, b: &str, c: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::new(a, b, c); }
fn f1024(a: &str, b: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::bad_request(a, b); }
fn f1025(a: &str, b: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::unprocessable(a, b); }
fn f1026(a: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::not_found(a); }
fn f1027(a: &str, b: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::conflict(a, b); }
fn f1028(a: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::unavailable(a); }
fn f1029(a: impl Into<String>) { let _: dml_net::Problem = dml_net::Problem::internal(a); }
fn f1030(a: dml_net::Problem, b: Option<u64>, c: Option<&str>) { let _: dml_net::Problem = dml_net::Problem::at(a, b, c); }
fn f1031() { fn is<X: From<dml_net::Problem>>() {} is::<dml_net::ClientError>(); }
fn f1032() { fn is<X: From<dml_net::Problem>>() {} is::<dml_net::identity::JoinError>(); }
fn f1033() { fn is<X: From<dml_net::Problem>>() {} is::<dml_net::link::LinkError>(); }
fn f1034() where dml_net::Problem: Clone + Debug + DeserializeOwned + Display + Eq + From<dml_compute::model::PredictError> + From<dml_compute::onnx::OnnxError> + From<dml_compute::table::TableError> + From<dml_core::node::Refusal> + From<dml_net::link::LinkError> + JsonSchema + Send + Serialize + Sync + axum::response::IntoResponse + std::error::Error {}

fn f1035(a: dml_net::link::Link, b: impl Into<Arc<dml_compute::Engine>>, c: dml_net::worker::Options) { let _: dml_net::Worker = dml_net::Worker::new(a, b, c); }
fn f1036(a: &dml_net::Worker) { let _: axum::Router = dml_net::Worker::router(a); }
async fn f1037(a: &dml_net::Worker) { dml_net::Worker::run(a).await; }
async fn f1038(a: &dml_net::Worker, b: Duration) { dml_net::Worker::stop(a, b).await; }
fn f1039() where dml_net::Worker: Clone + Send + Sync {}

fn f1040(a: &mut dml_net::addresses::Addresses, b: &[u8]) { let _: Result<(), dml_net::addresses::NotAddresses> = dml_net::addresses::Addresses::load(a, b); }
fn f1041(a: &mut dml_net::addresses::Addresses, b: SocketAddr) { dml_net::addresses::Addresses::add(a, b); }
fn f1042(a: &mut dml_net::addresses::Addresses, b: SocketAddr, c: Duration) { dml_net::addresses::Addresses::answered(a, b, c); }
fn f1043(a: &mut dml_net::addresses::Addresses, b: SocketAddr, c: Duration) { dml_net::addresses::Addresses::failed(a, b, c); }
fn f1044(a: &mut dml_net::addresses::Addresses, b: SocketAddr) { dml_net::addresses::Addresses::remove(a, b); }
fn f1045(a: &dml_net::addresses::Addresses, b: SocketAddr) { let _: bool = dml_net::addresses::Addresses::answers(a, b); }
fn f1046(a: &dml_net::addresses::Addresses) { fn is(_: impl Iterator<Item = SocketAddr>) {} is(dml_net::addresses::Addresses::iter(a)); }
fn f1047(a: &mut dml_net::addresses::Addresses) { let _: Option<Vec<u8>> = dml_net::addresses::Addresses::unsaved(a); }
fn f1048(a: &mut dml_net::addresses::Addresses) { dml_net::addresses::Addresses::not_saved(a); }
fn f1049() where dml_net::addresses::Addresses: Debug + Default + Send + Sync {}
const _: usize = dml_net::addresses::MOST;

fn f1050(x: dml_net::addresses::NotAddresses) {
    type E = dml_net::addresses::NotAddresses;
    let _: [dml_net::addresses::NotAddresses; _] = [E::Garbled(v::<serde_json::Error>()), E::TooLong(v::<usize>()), E::Version(v::<u32>())];
}
fn f1051() where dml_net::addresses::NotAddresses: Debug + Display + From<serde_json::Error> + Send + Sync + std::error::Error {}
fn f1052(a: SocketAddr) { let _: bool = dml_net::addresses::plausible(a); }
fn f1053(a: &std::path::Path) { let _: std::io::Result<Option<Vec<u8>>> = dml_net::addresses::read(a); }
fn f1054(a: &std::path::Path, b: &[u8]) { let _: std::io::Result<()> = dml_net::addresses::replace(a, b); }
const _: Duration = dml_net::api::GONE;
fn f1055(x: &dml_net::client::Piece) { let _: &Result<bytes::Bytes, std::io::Error> = x; }
fn f1056(a: &str) { let _: String = dml_net::client::escape(a); }

fn f1057() -> dml_net::cluster::Options { dml_net::cluster::Options { data: v::<Option<std::path::PathBuf>>(), dbs: v::<usize>(), replication: v::<u32>(), workers: v::<usize>(), slots: v::<usize>(), guarded: v::<bool>(), logs: v::<Option<Arc<dml_net::logs::Logs>>>(), registry: v::<dml_compute::Registry>() } }
fn f1058() where dml_net::cluster::Options: Default + Send + Sync {}

fn f1059(x: dml_net::db::DbError) {
    type E = dml_net::db::DbError;
    let _: [dml_net::db::DbError; _] = [E::Store(v::<dml_store::StoreError>()), E::Record { id: v::<dml_core::Digest>(), why: v::<dml_core::record::NotARecord>() }, E::Copied(v::<SocketAddr>()), E::Identity(v::<dml_net::identity::IdentityError>()), E::Stopped];
}
fn f1060() where dml_net::db::DbError: Debug + Display + From<dml_net::identity::IdentityError> + From<dml_store::StoreError> + Send + Sync + std::error::Error {}
const _: u64 = dml_net::db::KEEP_FREE;

fn f1061() -> dml_net::db::Network { dml_net::db::Network { address: v::<SocketAddr>(), sources: v::<Vec<Box<dyn dml_net::discover::Discover>>>(), dial: v::<Box<dyn Fn() -> dml_net::peer::Dial + Send + Sync>>(), swim: v::<dml_core::swim::Settings>(), thread: v::<bool>() } }
fn f1062(a: impl Fn() -> dml_net::peer::Dial + Send + Sync + 'static, b: SocketAddr, c: Vec<Box<dyn dml_net::discover::Discover>>) { let _: dml_net::db::Network = dml_net::db::Network::new(a, b, c); }
fn f1063() where dml_net::db::Network: Send + Sync {}

fn f1064() -> dml_net::db::Options { dml_net::db::Options { settings: v::<dml_core::node::Settings>(), network: v::<Option<dml_net::db::Network>>(), keep_free: v::<u64>(), scrub: v::<Duration>(), identity: v::<Option<dml_net::identity::Identity>>(), key: v::<Option<Arc<dml_net::identity::ClusterKey>>>() } }
fn f1065() where dml_net::db::Options: Default + Send + Sync {}
fn f1066(a: &dyn dml_store::Store, b: dml_core::NodeId) { let _: Result<(), dml_net::db::DbError> = dml_net::db::become_node(a, b); }
fn f1067(a: &dyn dml_store::Store) { let _: Result<dml_core::NodeId, dml_net::db::DbError> = dml_net::db::node_id(a); }

fn f1068<'life0, 'async_trait, This: dml_net::discover::Discover>(a: &'life0 This) where This: 'async_trait, 'life0: 'async_trait { let _: std::pin::Pin<Box<dyn Future<Output = Vec<SocketAddr>> + Send + 'async_trait>> = <This as dml_net::discover::Discover>::addresses(a); }
fn f1069<This: dml_net::discover::Discover>(a: &This) { let _: &[SocketAddr] = <This as dml_net::discover::Discover>::fixed(a); }
fn f1070(_: &dyn dml_net::discover::Discover) {}
struct RequiredDiscover;
impl dml_net::discover::Discover for RequiredDiscover {
    fn addresses<'life0, 'async_trait>(&'life0 self) -> std::pin::Pin<Box<dyn Future<Output = Vec<SocketAddr>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { v() }
}
struct AllDiscover;
impl dml_net::discover::Discover for AllDiscover {
    fn addresses<'life0, 'async_trait>(&'life0 self) -> std::pin::Pin<Box<dyn Future<Output = Vec<SocketAddr>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { v() }
    fn fixed(&self) -> &[SocketAddr] { v() }
}

fn f1071(a: Vec<Box<dyn dml_net::discover::Discover>>) { let _: dml_net::discover::Discovery = dml_net::discover::Discovery::new(a); }
fn f1072(a: Vec<Box<dyn dml_net::discover::Discover>>, b: Option<&[u8]>, c: dml_net::discover::Save) { let _: dml_net::discover::Discovery = dml_net::discover::Discovery::with_cache(a, b, c); }
async fn f1073(a: &dml_net::discover::Discovery) { let _: Vec<SocketAddr> = dml_net::discover::Discovery::refresh(a).await; }
fn f1074(a: &dml_net::discover::Discovery) { let _: Duration = dml_net::discover::Discovery::pause(a); }
fn f1075(a: &dml_net::discover::Discovery, b: SocketAddr) { dml_net::discover::Discovery::answered(a, b); }
fn f1076(a: &dml_net::discover::Discovery, b: SocketAddr) { dml_net::discover::Discovery::failed(a, b); }
fn f1077(a: &dml_net::discover::Discovery, b: SocketAddr) { dml_net::discover::Discovery::itself(a, b); }
fn f1078() where dml_net::discover::Discovery: Clone + Send + Sync {}

fn f1079(a: impl Into<String>, b: u16) { let _: dml_net::discover::Dns = dml_net::discover::Dns::new(a, b); }
fn f1080() where dml_net::discover::Dns: Send + Sync + dml_net::discover::Discover {}

fn f1081() -> dml_net::discover::Fixed { dml_net::discover::Fixed(v::<Vec<SocketAddr>>()) }
fn f1082() where dml_net::discover::Fixed: Send + Sync + dml_net::discover::Discover {}

fn f1083(x: dml_net::discover::NotAPlace) {
    type E = dml_net::discover::NotAPlace;
    let _: [dml_net::discover::NotAPlace; _] = [E::Text, E::Port(v::<String>()), E::Nowhere(v::<SocketAddr>())];
}
fn f1084() { fn is<X: From<dml_net::discover::NotAPlace>>() {} is::<dml_net::identity::JoinError>(); }
fn f1085() where dml_net::discover::NotAPlace: Clone + Debug + Display + Eq + Send + Sync + std::error::Error {}
const _: u16 = dml_net::discover::PORT;

fn f1086(x: dml_net::discover::Place) {
    type E = dml_net::discover::Place;
    let _: [dml_net::discover::Place; _] = [E::Address(v::<SocketAddr>()), E::Name { name: v::<String>(), port: v::<u16>() }];
    match x { E::Address { .. } | E::Name { .. } => {} }
}
fn f1087(a: &dml_net::discover::Place) { let _: Box<dyn dml_net::discover::Discover> = dml_net::discover::Place::source(a); }
fn f1088() where dml_net::discover::Place: Clone + Debug + Display + Eq + Send + Sync + std::str::FromStr {}
fn f1089(x: &dml_net::discover::Save) { let _: &Box<dyn Fn(&[u8]) -> std::io::Result<()> + Send + Sync> = x; }

fn f1090() -> dml_net::dns::Resolver { dml_net::dns::Resolver }
fn f1091() where dml_net::dns::Resolver: Copy + Debug + Default + Send + Sync + tower::Service<hyper_util::client::legacy::connect::dns::Name> {}
async fn f1092(a: &str) { let _: std::io::Result<Vec<std::net::IpAddr>> = dml_net::dns::look_up(a).await; }
const _: &str = dml_net::handshake::CLUSTER;

fn f1093(a: &str) { let _: dml_net::handshake::ClusterId = dml_net::handshake::ClusterId::named(a); }
fn f1094(a: &[u8]) { let _: Result<dml_net::handshake::ClusterId, dml_net::identity::IdentityError> = dml_net::handshake::ClusterId::of_pem(a); }
fn f1095(a: &[u8]) { let _: dml_net::handshake::ClusterId = dml_net::handshake::ClusterId::of_certificate(a); }
fn f1096() where dml_net::handshake::ClusterId: Copy + Debug + Default + DeserializeOwned + Display + Eq + Send + Serialize + Sync + std::str::FromStr {}

fn f1097(x: dml_net::handshake::Greeting) {
    type E = dml_net::handshake::Greeting;
    let _: [dml_net::handshake::Greeting; _] = [E::Member(v::<dml_core::Member>()), E::Later(v::<dml_core::Member>()), E::Foreign, E::Stranger];
    match x { E::Member { .. } | E::Later { .. } | E::Foreign { .. } | E::Stranger { .. } => {} }
}
fn f1098() where dml_net::handshake::Greeting: Copy + Debug + Eq + Send + Sync {}

fn f1099() -> dml_net::handshake::Hello { dml_net::handshake::Hello { v: v::<u32>(), cluster: v::<dml_net::handshake::ClusterId>(), member: v::<dml_core::Member>(), yours: v::<Option<u32>>() } }
fn f1100(a: dml_net::handshake::ClusterId, b: dml_core::Member) { let _: dml_net::handshake::Hello = dml_net::handshake::Hello::new(a, b); }
fn f1101() where dml_net::handshake::Hello: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}
const _: &str = dml_net::handshake::PATH;
const _: u32 = dml_net::handshake::VERSION;
async fn f1102(a: &dml_net::Peer, b: dml_net::handshake::ClusterId, c: Option<dml_core::Member>) { let _: Result<dml_net::handshake::Greeting, dml_net::peer::PeerError> = dml_net::handshake::greet(a, b, c).await; }

fn f1103() -> dml_net::identity::Caller { dml_net::identity::Caller(v::<Option<dml_net::identity::Party>>()) }
fn f1104() where dml_net::identity::Caller: Copy + Debug + Eq + Send + Sync {}

fn f1105() { let _: Result<dml_net::identity::ClusterKey, dml_net::identity::IdentityError> = dml_net::identity::ClusterKey::generate(); }
fn f1106(a: &dml_net::identity::ClusterKey) { let _: dml_net::handshake::ClusterId = dml_net::identity::ClusterKey::cluster(a); }
fn f1107(a: &dml_net::identity::ClusterKey) { let _: String = dml_net::identity::ClusterKey::to_pem(a); }
fn f1108(a: &dml_net::identity::ClusterKey) { let _: String = dml_net::identity::ClusterKey::certificate_pem(a); }
fn f1109(a: &dml_net::identity::ClusterKey, b: dml_net::identity::Party, c: &[std::net::IpAddr]) { let _: Result<dml_net::identity::Identity, dml_net::identity::IdentityError> = dml_net::identity::ClusterKey::certify(a, b, c); }
fn f1110() where dml_net::identity::ClusterKey: Send + Sync {}

fn f1111(x: dml_net::identity::Credentials) {
    type E = dml_net::identity::Credentials;
    let _: [dml_net::identity::Credentials; _] = [E::Key(v::<Box<dml_net::identity::ClusterKey>>()), E::Own(v::<dml_net::identity::Identity>())];
    match x { E::Key { .. } | E::Own { .. } => {} }
}
fn f1112(a: dml_net::identity::Credentials) { let _: Option<dml_net::identity::ClusterKey> = dml_net::identity::Credentials::into_key(a); }
fn f1113(a: &[u8]) { let _: Result<dml_net::identity::Credentials, dml_net::identity::IdentityError> = dml_net::identity::Credentials::from_pem(a); }
fn f1114() where dml_net::identity::Credentials: Send + Sync {}

fn f1115(a: &dml_net::identity::Identity) { let _: dml_net::identity::Party = dml_net::identity::Identity::party(a); }
fn f1116(a: &dml_net::identity::Identity) { let _: dml_net::handshake::ClusterId = dml_net::identity::Identity::cluster(a); }
fn f1117(a: &dml_net::identity::Identity) { let _: dml_net::identity::Revoked = dml_net::identity::Identity::revoked(a); }
fn f1118(a: &dml_net::identity::Identity) { let _: String = dml_net::identity::Identity::to_pem(a); }
fn f1119(a: &dml_net::identity::Identity, b: dml_net::view::Role) { let _: Result<dml_net::peer::Dial, dml_net::identity::IdentityError> = dml_net::identity::Identity::dial(a, b); }
fn f1120(a: &dml_net::identity::Identity) { let _: Result<Arc<tokio_rustls::rustls::ServerConfig>, dml_net::identity::IdentityError> = dml_net::identity::Identity::accept(a); }
fn f1121() where dml_net::identity::Identity: Clone + Send + Sync {}

fn f1122(x: dml_net::identity::IdentityError) {
    type E = dml_net::identity::IdentityError;
    let _: [dml_net::identity::IdentityError; _] = [E::Pem(v::<tokio_rustls::rustls::pki_types::pem::Error>()), E::NoKey, E::Chain(v::<usize>()), E::Nobody, E::Certify(v::<rcgen::Error>()), E::Tls(v::<tokio_rustls::rustls::Error>()), E::Root(v::<tokio_rustls::rustls::server::VerifierBuilderError>())];
}
fn f1123() { fn is<X: From<dml_net::identity::IdentityError>>() {} is::<dml_net::db::DbError>(); }
fn f1124() { fn is<X: From<dml_net::identity::IdentityError>>() {} is::<dml_net::identity::JoinError>(); }
fn f1125() where dml_net::identity::IdentityError: Debug + Display + From<rcgen::Error> + From<tokio_rustls::rustls::Error> + From<tokio_rustls::rustls::pki_types::pem::Error> + From<tokio_rustls::rustls::server::VerifierBuilderError> + Send + Sync + std::error::Error {}

fn f1126(x: dml_net::identity::JoinError) {
    type E = dml_net::identity::JoinError;
    let _: [dml_net::identity::JoinError; _] = [E::Address(v::<dml_net::discover::NotAPlace>()), E::Unknown { name: v::<String>(), why: v::<std::io::Error>() }, E::Peer(v::<dml_net::peer::PeerError>()), E::Refused(v::<dml_net::Problem>()), E::Garbled, E::Identity(v::<dml_net::identity::IdentityError>())];
}
fn f1127() where dml_net::identity::JoinError: Debug + Display + From<dml_net::Problem> + From<dml_net::discover::NotAPlace> + From<dml_net::identity::IdentityError> + From<dml_net::peer::PeerError> + Send + Sync + std::error::Error {}

fn f1128() -> dml_net::identity::JoinToken { dml_net::identity::JoinToken { cluster: v::<dml_net::handshake::ClusterId>(), role: v::<dml_net::view::Role>(), secret: v::<dml_net::identity::Secret>() } }
fn f1129(a: &dml_net::identity::JoinToken) { let _: String = dml_net::identity::JoinToken::reveal(a); }
fn f1130() where dml_net::identity::JoinToken: Clone + Debug + Eq + Send + Sync + std::str::FromStr {}

fn f1131() where dml_net::identity::Name: Copy + Debug + Eq + Send + Sync {}

fn f1132() -> dml_net::identity::NotAJoinToken { dml_net::identity::NotAJoinToken }
fn f1133() where dml_net::identity::NotAJoinToken: Copy + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f1134() -> dml_net::identity::NotASecret { dml_net::identity::NotASecret }
fn f1135() where dml_net::identity::NotASecret: Copy + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f1136(x: dml_net::identity::Party) {
    type E = dml_net::identity::Party;
    let _: [dml_net::identity::Party; _] = [E::Db(v::<dml_core::NodeId>()), E::Worker(v::<dml_net::identity::Name>()), E::Admin(v::<dml_net::identity::Name>())];
    match x { E::Db { .. } | E::Worker { .. } | E::Admin { .. } => {} }
}
fn f1137() { let _: dml_net::identity::Party = dml_net::identity::Party::worker(); }
fn f1138() { let _: dml_net::identity::Party = dml_net::identity::Party::admin(); }
fn f1139() { let _: dml_net::identity::Party = dml_net::identity::Party::db(); }
fn f1140(a: &dml_net::identity::Party) { let _: String = dml_net::identity::Party::name(a); }
fn f1141(a: &str) { let _: Result<dml_net::identity::Party, dml_net::identity::IdentityError> = dml_net::identity::Party::named(a); }
fn f1142() where dml_net::identity::Party: Copy + Debug + Display + Eq + Send + Sync + std::str::FromStr {}

fn f1143() where dml_net::identity::Revoked: Clone + Default + Send + Sync {}

fn f1144(a: &dml_net::identity::Secret) { let _: &str = dml_net::identity::Secret::reveal(a); }
fn f1145() where dml_net::identity::Secret: Clone + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync + std::str::FromStr {}

fn f1146(a: &[u8]) { let _: Result<dml_net::identity::Trust, dml_net::identity::IdentityError> = dml_net::identity::Trust::cluster(a); }
fn f1147(a: &dml_net::identity::Identity) { let _: Result<dml_net::identity::Trust, dml_net::identity::IdentityError> = dml_net::identity::Trust::identified(a); }
fn f1148() where dml_net::identity::Trust: Clone + Send + Sync {}
async fn f1149(a: &dml_net::identity::JoinToken, b: &str, c: &[std::net::IpAddr]) { let _: Result<dml_net::identity::Identity, dml_net::identity::JoinError> = dml_net::identity::join(a, b, c).await; }
fn f1150(a: dml_net::view::Role) { let _: dml_core::Scope = dml_net::identity::scope(a); }

fn f1151(a: impl IntoIterator<Item = dml_net::Peer>) { let _: dml_net::link::Link = dml_net::link::Link::new(a); }
fn f1152(a: dml_net::discover::Discovery, b: dml_net::peer::Dial) { let _: dml_net::link::Link = dml_net::link::Link::discover(a, b); }
fn f1153(a: &dml_net::link::Link) { let _: Vec<(Option<String>, Option<String>, bool, Duration)> = dml_net::link::Link::nodes(a); }
async fn f1154(a: &dml_net::link::Link, b: &dml_core::node::Request) { let _: Result<dml_core::node::Response, dml_net::link::LinkError> = dml_net::link::Link::ask(a, b).await; }
async fn f1155(a: &dml_net::link::Link) { let _: Result<Vec<dml_net::view::NodeView>, dml_net::link::LinkError> = dml_net::link::Link::cluster(a).await; }
async fn f1156(a: &dml_net::link::Link, b: impl Into<bytes::Bytes>) { let _: Result<dml_core::Digest, dml_net::link::LinkError> = dml_net::link::Link::put_blob(a, b).await; }
async fn f1157(a: &dml_net::link::Link, b: dml_core::Digest) { let _: Result<bytes::Bytes, dml_net::link::LinkError> = dml_net::link::Link::blob(a, b).await; }
fn f1158() where dml_net::link::Link: Clone + Send + Sync {}

fn f1159(x: dml_net::link::LinkError) {
    type E = dml_net::link::LinkError;
    let _: [dml_net::link::LinkError; _] = [E::NoneAnswers(v::<String>()), E::Problem(v::<dml_net::Problem>()), E::NoBlob(v::<dml_core::Digest>()), E::Garbled(v::<&'static str>())];
}
fn f1160() { fn is<X: From<dml_net::link::LinkError>>() {} is::<dml_net::Problem>(); }
fn f1161() where dml_net::link::LinkError: Debug + Display + From<dml_net::Problem> + Send + Sync + std::error::Error {}

fn f1162(x: dml_net::logs::Level) {
    type E = dml_net::logs::Level;
    let _: [dml_net::logs::Level; _] = [E::Error, E::Warn, E::Info, E::Debug];
    match x { E::Error { .. } | E::Warn { .. } | E::Info { .. } | E::Debug { .. } => {} }
}
const _: [dml_net::logs::Level; 4] = dml_net::logs::Level::ALL;
fn f1163(a: dml_net::logs::Level) { let _: &'static str = dml_net::logs::Level::name(a); }
fn f1164() where dml_net::logs::Level: Copy + Debug + DeserializeOwned + JsonSchema + Ord + Send + Serialize + Sync {}

fn f1165() -> dml_net::logs::Line { dml_net::logs::Line { time_ms: v::<u64>(), level: v::<dml_net::logs::Level>(), target: v::<String>(), text: v::<String>() } }
fn f1166() where dml_net::logs::Line: Clone + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1167(a: &dml_net::logs::Logs, b: dml_net::logs::Level, c: &str, d: String) { dml_net::logs::Logs::keep(a, b, c, d); }
fn f1168(a: &dml_net::logs::Logs, b: dml_net::logs::Level, c: usize) { let _: Vec<dml_net::logs::Line> = dml_net::logs::Logs::last(a, b, c); }
fn f1169() where dml_net::logs::Logs: Debug + Default + Send + Sync {}

fn f1170(x: dml_net::membership::Change) {
    type E = dml_net::membership::Change;
    let _: [dml_net::membership::Change; _] = [E::Active(v::<dml_core::Member>()), E::Inactive { id: v::<dml_core::NodeId>(), left: v::<bool>() }, E::Copied(v::<dml_core::Member>())];
    match x { E::Active { .. } | E::Inactive { .. } | E::Copied { .. } => {} }
}
fn f1171() where dml_net::membership::Change: Clone + Debug + Eq + Send + Sync {}

fn f1172(a: dml_core::Member, b: Vec<dml_core::Member>, c: dml_net::discover::Discovery, d: dml_net::peer::Dial, e: dml_core::swim::Settings) { let _: (dml_net::membership::Membership, tokio::sync::mpsc::UnboundedReceiver<dml_net::membership::Change>) = dml_net::membership::Membership::start(a, b, c, d, e); }
fn f1173(a: dml_core::Member, b: Vec<dml_core::Member>, c: dml_net::discover::Discovery, d: dml_net::peer::Dial, e: dml_core::swim::Settings) { let _: (dml_net::membership::Membership, tokio::sync::mpsc::UnboundedReceiver<dml_net::membership::Change>, _) = dml_net::membership::Membership::new(a, b, c, d, e); }
fn f1174(a: &dml_net::membership::Membership) { let _: dml_net::handshake::ClusterId = dml_net::membership::Membership::cluster(a); }
fn f1175(a: &dml_net::membership::Membership) { let _: dml_core::Member = dml_net::membership::Membership::me(a); }
fn f1176(a: &dml_net::membership::Membership) { let _: axum::Router = dml_net::membership::Membership::router(a); }
fn f1177(a: &dml_net::membership::Membership) { let _: Vec<dml_net::membership::Neighbour> = dml_net::membership::Membership::nodes(a); }
fn f1178(a: &dml_net::membership::Membership, b: dml_core::NodeId) { dml_net::membership::Membership::answered(a, b); }
fn f1179(a: &dml_net::membership::Membership, b: dml_core::NodeId) { dml_net::membership::Membership::doubt(a, b); }
async fn f1180(a: &dml_net::membership::Membership) { dml_net::membership::Membership::leave(a).await; }
fn f1181() where dml_net::membership::Membership: Clone + Send + Sync {}

fn f1182() -> dml_net::membership::Neighbour { dml_net::membership::Neighbour { member: v::<dml_core::Member>(), health: v::<dml_core::swim::Health>(), age: v::<Duration>() } }
fn f1183() where dml_net::membership::Neighbour: Copy + Debug + Eq + Send + Sync {}

fn f1184(a: dml_net::peer::Dial, b: dml_net::handshake::ClusterId) { let _: dml_net::peer::Dial = dml_net::peer::Dial::of(a, b); }
fn f1185(a: &dml_net::peer::Dial) { let _: dml_net::handshake::ClusterId = dml_net::peer::Dial::cluster(a); }
fn f1186(a: &dml_net::peer::Dial, b: SocketAddr) { let _: dml_net::Peer = dml_net::peer::Dial::peer(a, b); }
fn f1187() where dml_net::peer::Dial: Clone + Send + Sync {}

fn f1188(a: &dml_net::peer::InProcess, b: SocketAddr, c: axum::Router) { dml_net::peer::InProcess::insert(a, b, c); }
fn f1189(a: &dml_net::peer::InProcess, b: SocketAddr) { dml_net::peer::InProcess::remove(a, b); }
fn f1190(a: &dml_net::peer::InProcess) { let _: dml_net::peer::Dial = dml_net::peer::InProcess::dial(a); }
fn f1191(a: &dml_net::peer::InProcess, b: SocketAddr) { let _: dml_net::Peer = dml_net::peer::InProcess::peer(a, b); }
fn f1192() where dml_net::peer::InProcess: Clone + Default + Send + Sync {}

fn f1193(x: dml_net::peer::PeerError) {
    type E = dml_net::peer::PeerError;
    let _: [dml_net::peer::PeerError; _] = [E::Address(v::<String>()), E::Untrusted(v::<String>()), E::Open(v::<String>()), E::Silent { address: v::<String>(), why: v::<String>() }, E::Refused { address: v::<String>() }];
}
fn f1194(a: &dml_net::peer::PeerError) { let _: bool = dml_net::peer::PeerError::is_refused(a); }
fn f1195() { fn is<X: From<dml_net::peer::PeerError>>() {} is::<dml_net::ClientError>(); }
fn f1196() { fn is<X: From<dml_net::peer::PeerError>>() {} is::<dml_net::identity::JoinError>(); }
fn f1197() where dml_net::peer::PeerError: Debug + Display + Send + Sync + std::error::Error {}
fn f1198() { let _: dml_net::peer::Dial = dml_net::peer::http(); }
fn f1199(a: &dml_net::identity::Trust, b: dml_net::view::Role) { let _: dml_net::peer::Dial = dml_net::peer::https(a, b); }
fn f1200<C>(a: C) where C: hyper_util::client::legacy::connect::Connect + Clone + Send + Sync + 'static { let _: dml_net::peer::Dial = dml_net::peer::over::<C>(a); }

fn f1201() -> dml_net::serve::Limits { dml_net::serve::Limits { head: v::<Duration>(), body: v::<Duration>(), unread: v::<Duration>(), connections: v::<usize>(), per_address: v::<usize>() } }
fn f1202() where dml_net::serve::Limits: Clone + Debug + Default + Send + Sync {}

fn f1203() where dml_net::serve::NotAnOrigin: Clone + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f1204() where dml_net::serve::Origin: Clone + Debug + Eq + Send + Sync + std::str::FromStr {}

fn f1205() -> dml_net::serve::Server { dml_net::serve::Server { limits: v::<dml_net::serve::Limits>(), origins: v::<Vec<dml_net::serve::Origin>>(), tls: v::<Option<Arc<tokio_rustls::rustls::ServerConfig>>>() } }
async fn f1206(a: dml_net::serve::Server, b: tokio::net::TcpListener, c: axum::Router, d: impl Future<Output = ()>) { dml_net::serve::Server::serve(a, b, c, d).await; }
fn f1207() where dml_net::serve::Server: Clone + Default + Send + Sync {}
async fn f1208(a: tokio::net::TcpListener, b: axum::Router, c: impl Future<Output = ()>) { dml_net::serve::serve(a, b, c).await; }

fn f1209() -> dml_net::trace::Trace { dml_net::trace::Trace { id: v::<u128>(), span: v::<u64>(), parent: v::<u64>(), flags: v::<u8>() } }
fn f1210() { let _: Option<dml_net::trace::Trace> = dml_net::trace::Trace::current(); }
fn f1211() where dml_net::trace::Trace: Copy + Debug + Display + Eq + Send + Sync {}

fn f1212<T>() -> dml_net::view::Created<T> { dml_net::view::Created { view: v::<T>(), replicas: v::<u32>() } }
fn f1213<T: Debug>() { fn is<T, X: Debug>() {} is::<T, dml_net::view::Created<T>>(); }
fn f1214<T: Clone>() { fn is<T, X: Clone>() {} is::<T, dml_net::view::Created<T>>(); }
fn f1215<T>() where T: Serialize { fn is<T, X: Serialize>() {} is::<T, dml_net::view::Created<T>>(); }
fn f1216<'de, T>() where T: Deserialize<'de> { fn is<'de, T, X: Deserialize<'de>>() {} is::<T, dml_net::view::Created<T>>(); }
fn f1217<T>() where T: JsonSchema { fn is<T, X: JsonSchema>() {} is::<T, dml_net::view::Created<T>>(); }

fn f1218() -> dml_net::view::DatasetView { dml_net::view::DatasetView { id: v::<dml_core::Digest>(), name: v::<Option<String>>(), rows: v::<u64>(), bytes: v::<u64>(), columns: v::<Vec<dml_core::Column>>(), created_ms: v::<u64>(), replicas: v::<Option<u32>>() } }
fn f1219() where dml_net::view::DatasetView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1220() -> dml_net::view::DiskView { dml_net::view::DiskView { free: v::<u64>(), total: v::<u64>(), full: v::<bool>() } }
fn f1221() where dml_net::view::DiskView: Copy + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1222() -> dml_net::view::EnsemblePredictions { dml_net::view::EnsemblePredictions { predictions: v::<Vec<serde_json::Map<String, serde_json::Value>>>(), ensemble: v::<dml_net::view::EnsembleView>() } }
fn f1223() where dml_net::view::EnsemblePredictions: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1224() -> dml_net::view::EnsembleView { dml_net::view::EnsembleView { training: v::<dml_core::Digest>(), name: v::<String>(), dataset: v::<dml_core::Digest>(), task: v::<dml_core::Task>(), target: v::<String>(), method: v::<dml_core::Method>(), members_used: v::<usize>(), members_total: v::<usize>(), min_members: v::<u32>(), members: v::<Vec<dml_net::view::MemberView>>(), errors: v::<Vec<dml_net::view::MemberError>>(), quality: v::<Option<dml_compute::metrics::Report>>() } }
fn f1225() where dml_net::view::EnsembleView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1226() -> dml_net::view::FeatureView { dml_net::view::FeatureView { name: v::<String>(), r#type: v::<dml_core::ColumnType>(), unused: v::<Option<String>>() } }
fn f1227() where dml_net::view::FeatureView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1228() -> dml_net::view::HolderView { dml_net::view::HolderView { node: v::<String>(), address: v::<Option<String>>(), active: v::<bool>(), deleted: v::<bool>() } }
fn f1229() where dml_net::view::HolderView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1230() -> dml_net::view::Kept { dml_net::view::Kept { id: v::<dml_core::Digest>(), name: v::<Option<String>>() } }
fn f1231() where dml_net::view::Kept: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1232() -> dml_net::view::LeaseView { dml_net::view::LeaseView { job: v::<dml_core::Digest>(), round: v::<u32>(), unit: v::<Option<u32>>(), worker: v::<String>(), left_ms: v::<u64>() } }
fn f1233() where dml_net::view::LeaseView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1234() -> dml_net::view::MemberError { dml_net::view::MemberError { member: v::<Option<String>>(), step: v::<dml_net::view::Step>(), why: v::<String>() } }
fn f1235() where dml_net::view::MemberError: Clone + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1236() -> dml_net::view::MemberView { dml_net::view::MemberView { name: v::<String>(), model: v::<dml_core::Digest>(), weight: v::<f64>() } }
fn f1237() where dml_net::view::MemberView: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1238() -> dml_net::view::ModelView { dml_net::view::ModelView { id: v::<dml_core::Digest>(), name: v::<String>(), training: v::<dml_core::Digest>(), dataset: v::<dml_core::Digest>(), task: v::<dml_core::Task>(), target: v::<String>(), kind: v::<String>(), params: v::<dml_core::Params>(), metrics: v::<Option<serde_json::Value>>(), importance: v::<Option<BTreeMap<String, f64>>>(), permutation: v::<Option<dml_compute::metrics::Permutation>>(), curves: v::<Option<dml_compute::metrics::Curves>>(), digest: v::<dml_core::Digest>(), created_ms: v::<u64>(), features: v::<Option<Vec<dml_net::view::FeatureView>>>(), classes: v::<Option<Vec<String>>>() } }
fn f1239() where dml_net::view::ModelView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1240() -> dml_net::view::NewEnsemble { dml_net::view::NewEnsemble { method: v::<dml_core::Method>(), min_members: v::<Option<u32>>() } }
fn f1241() where dml_net::view::NewEnsemble: Copy + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1242() -> dml_net::view::NewEvaluation { dml_net::view::NewEvaluation { dataset: v::<String>() } }
fn f1243() where dml_net::view::NewEvaluation: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1244() -> dml_net::view::NewFit { dml_net::view::NewFit { dataset: v::<Option<String>>(), target: v::<Option<String>>(), task: v::<Option<dml_core::Task>>(), features: v::<Option<Vec<String>>>(), method: v::<Option<dml_core::Method>>(), models: v::<Vec<dml_net::view::NewModel>>(), members: v::<Option<u32>>(), min_members: v::<Option<u32>>(), holdout: v::<Option<f64>>(), seed: v::<Option<u64>>(), name: v::<Option<String>>() } }
fn f1245() where dml_net::view::NewFit: Clone + Debug + Default + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1246() -> dml_net::view::NewModel { dml_net::view::NewModel { kind: v::<String>(), params: v::<dml_core::Params>() } }
fn f1247() where dml_net::view::NewModel: Clone + Debug + Default + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1248() -> dml_net::view::NewPrediction { dml_net::view::NewPrediction { model: v::<String>(), dataset: v::<String>(), name: v::<Option<String>>() } }
fn f1249() where dml_net::view::NewPrediction: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1250() -> dml_net::view::NewRevocation { dml_net::view::NewRevocation { node: v::<String>() } }
fn f1251() where dml_net::view::NewRevocation: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1252() -> dml_net::view::NewSpace { dml_net::view::NewSpace { kind: v::<String>(), params: v::<dml_core::Params>(), space: v::<BTreeMap<String, dml_net::view::Sought>>() } }
fn f1253(a: &mut dml_net::view::NewSpace, b: &str, c: dml_net::view::Tried) { let _: bool = dml_net::view::NewSpace::name(a, b, c); }
fn f1254() where dml_net::view::NewSpace: Clone + Debug + Default + DeserializeOwned + From<&'static dml_core::Space> + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1255() -> dml_net::view::NewStudy { dml_net::view::NewStudy { task: v::<Option<dml_core::Task>>(), dataset: v::<String>(), target: v::<String>(), models: v::<Vec<dml_net::view::NewSpace>>(), features: v::<Option<Vec<String>>>(), group: v::<Option<String>>(), strategy: v::<Option<dml_core::Strategy>>(), trials: v::<Option<u32>>(), metric: v::<Option<String>>(), validation: v::<Option<dml_net::view::NewValidation>>(), batch: v::<Option<u32>>(), reduction: v::<Option<u32>>(), keep: v::<Option<u32>>(), seed: v::<Option<u64>>(), priority: v::<Option<i32>>(), name: v::<Option<String>>() } }
fn f1256(a: impl Into<String>, b: impl Into<String>) { let _: dml_net::view::NewStudy = dml_net::view::NewStudy::new(a, b); }
fn f1257() where dml_net::view::NewStudy: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1258() -> dml_net::view::NewToken { dml_net::view::NewToken { label: v::<String>(), scope: v::<dml_core::Scope>(), expires_in: v::<Option<String>>() } }
fn f1259() where dml_net::view::NewToken: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1260() -> dml_net::view::NewTraining { dml_net::view::NewTraining { task: v::<Option<dml_core::Task>>(), dataset: v::<String>(), target: v::<String>(), models: v::<Vec<dml_net::view::NewModel>>(), features: v::<Option<Vec<String>>>(), group: v::<Option<String>>(), validation: v::<Option<dml_net::view::NewValidation>>(), seed: v::<Option<u64>>(), priority: v::<Option<i32>>(), name: v::<Option<String>>(), ensemble: v::<Option<dml_net::view::NewEnsemble>>(), metric: v::<Option<String>>() } }
fn f1261(a: impl Into<String>, b: impl Into<String>) { let _: dml_net::view::NewTraining = dml_net::view::NewTraining::new(a, b); }
fn f1262() where dml_net::view::NewTraining: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1263(x: dml_net::view::NewValidation) {
    type E = dml_net::view::NewValidation;
    let _: [dml_net::view::NewValidation; _] = [E::Holdout(v::<f64>()), E::Folds(v::<u32>())];
    match x { E::Holdout { .. } | E::Folds { .. } => {} }
}
fn f1264() where dml_net::view::NewValidation: Copy + Debug + DeserializeOwned + From<dml_core::Validation> + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1265() -> dml_net::view::NodeView { dml_net::view::NodeView { id: v::<String>(), role: v::<dml_net::view::Role>(), address: v::<Option<String>>(), active: v::<bool>(), state: v::<String>(), slots: v::<u32>(), busy: v::<u32>(), data: v::<u64>(), age_ms: v::<u64>(), under_replicated: v::<Option<u64>>(), pieces: v::<Option<u64>>(), repeated: v::<Option<u64>>(), disk: v::<Option<dml_net::view::DiskView>>() } }
fn f1266(a: &str, b: Option<SocketAddr>, c: dml_core::swim::Health, d: u64, e: Duration) { let _: dml_net::view::NodeView = dml_net::view::NodeView::db(a, b, c, d, e); }
fn f1267(a: dml_core::node::WorkerSeen) { let _: dml_net::view::NodeView = dml_net::view::NodeView::worker(a); }
fn f1268() where dml_net::view::NodeView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1269<T>() -> dml_net::view::Page<T> { dml_net::view::Page { items: v::<Vec<T>>(), next_cursor: v::<Option<String>>() } }
fn f1270<T: Debug>() { fn is<T, X: Debug>() {} is::<T, dml_net::view::Page<T>>(); }
fn f1271<T: Clone>() { fn is<T, X: Clone>() {} is::<T, dml_net::view::Page<T>>(); }
fn f1272<T>() where T: Serialize { fn is<T, X: Serialize>() {} is::<T, dml_net::view::Page<T>>(); }
fn f1273<'de, T>() where T: Deserialize<'de> { fn is<'de, T, X: Deserialize<'de>>() {} is::<T, dml_net::view::Page<T>>(); }
fn f1274<T>() where T: JsonSchema { fn is<T, X: JsonSchema>() {} is::<T, dml_net::view::Page<T>>(); }

fn f1275() -> dml_net::view::Paging { dml_net::view::Paging { limit: v::<usize>(), cursor: v::<Option<String>>(), search: v::<Option<String>>() } }
fn f1276(a: usize) { let _: dml_net::view::Paging = dml_net::view::Paging::newest(a); }
fn f1277() where dml_net::view::Paging: Clone + Debug + Default + DeserializeOwned + Display + Send + Serialize + Sync {}

fn f1278() -> dml_net::view::PredictedRows { dml_net::view::PredictedRows { predictions: v::<Vec<serde_json::Map<String, serde_json::Value>>>() } }
fn f1279() where dml_net::view::PredictedRows: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1280() -> dml_net::view::PredictionView { dml_net::view::PredictionView { id: v::<dml_core::Digest>(), name: v::<Option<String>>(), state: v::<dml_core::training::State>(), progress: v::<f64>(), model: v::<dml_core::Digest>(), dataset: v::<dml_core::Digest>(), units_done: v::<u32>(), units: v::<u32>(), error: v::<Option<String>>(), created_ms: v::<u64>() } }
fn f1281() where dml_net::view::PredictionView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1282() -> dml_net::view::Range { dml_net::view::Range { low: v::<f64>(), high: v::<f64>(), log: v::<bool>() } }
fn f1283() where dml_net::view::Range: Copy + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1284() -> dml_net::view::RevocationView { dml_net::view::RevocationView { node: v::<String>(), created_ms: v::<u64>() } }
fn f1285() where dml_net::view::RevocationView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1286(x: dml_net::view::Role) {
    type E = dml_net::view::Role;
    let _: [dml_net::view::Role; _] = [E::Db, E::Worker];
    match x { E::Db { .. } | E::Worker { .. } => {} }
}
fn f1287() where dml_net::view::Role: Copy + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1288() -> dml_net::view::RoutingView { dml_net::view::RoutingView { id: v::<dml_core::Digest>(), root: v::<dml_core::Digest>(), owner: v::<Option<String>>(), copies: v::<u32>(), factor: v::<u32>(), holders: v::<Vec<dml_net::view::HolderView>>(), leases: v::<Vec<dml_net::view::LeaseView>>() } }
fn f1289() where dml_net::view::RoutingView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1290() -> dml_net::view::RowsToPredict { dml_net::view::RowsToPredict { rows: v::<Vec<serde_json::Map<String, serde_json::Value>>>() } }
fn f1291() where dml_net::view::RowsToPredict: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1292() -> dml_net::view::RowsView { dml_net::view::RowsView { rows: v::<Vec<serde_json::Map<String, serde_json::Value>>>(), offset: v::<u64>(), total: v::<u64>() } }
fn f1293() where dml_net::view::RowsView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1294(x: dml_net::view::Sought) {
    type E = dml_net::view::Sought;
    let _: [dml_net::view::Sought; _] = [E::Values(v::<Vec<dml_core::Value>>()), E::Range(v::<dml_net::view::Range>())];
    match x { E::Values { .. } | E::Range { .. } => {} }
}
fn f1295() where dml_net::view::Sought: Clone + Debug + DeserializeOwned + Display + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f1296(x: dml_net::view::Step) {
    type E = dml_net::view::Step;
    let _: [dml_net::view::Step; _] = [E::Fit, E::Load, E::Evaluate, E::Predict];
    match x { E::Fit { .. } | E::Load { .. } | E::Evaluate { .. } | E::Predict { .. } => {} }
}
fn f1297() where dml_net::view::Step: Copy + Debug + DeserializeOwned + Eq + JsonSchema + Send + Serialize + Sync {}

fn f1298() -> dml_net::view::StudyView { dml_net::view::StudyView { id: v::<dml_core::Digest>(), name: v::<Option<String>>(), state: v::<dml_core::training::State>(), progress: v::<f64>(), task: v::<dml_core::Task>(), dataset: v::<dml_core::Digest>(), target: v::<String>(), features: v::<Vec<String>>(), group: v::<Option<String>>(), kinds: v::<Vec<String>>(), models: v::<Vec<dml_net::view::NewSpace>>(), strategy: v::<dml_core::Strategy>(), metric: v::<String>(), validation: v::<dml_net::view::NewValidation>(), seed: v::<u64>(), priority: v::<i32>(), created_ms: v::<u64>(), trials: v::<u32>(), batch: v::<Option<u32>>(), reduction: v::<Option<u32>>(), keep: v::<u32>(), done: v::<u32>(), failed: v::<u32>(), rounds: v::<u64>(), leaders: v::<Vec<dml_compute::search::Trial>>(), importance: v::<BTreeMap<String, f64>>(), training: v::<Option<dml_core::Digest>>(), error: v::<Option<String>>() } }
fn f1299(a: &dml_net::view::StudyView, b: impl Into<String>) { let _: dml_net::view::NewStudy = dml_net::view::StudyView::asked(a, b); }
fn f1300() where dml_net::view::StudyView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1301() -> dml_net::view::TokenView { dml_net::view::TokenView { id: v::<dml_core::Digest>(), label: v::<Option<String>>(), scope: v::<dml_core::Scope>(), created_ms: v::<u64>(), expires_ms: v::<Option<u64>>(), secret: v::<Option<dml_net::identity::Secret>>() } }
fn f1302() where dml_net::view::TokenView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1303() -> dml_net::view::TrainedView { dml_net::view::TrainedView { id: v::<dml_core::Digest>(), name: v::<String>(), place: v::<usize>(), kind: v::<String>(), params: v::<dml_core::Params>(), state: v::<dml_core::training::State>(), progress: v::<f64>(), round: v::<u32>(), rounds: v::<u32>(), units_done: v::<u32>(), units: v::<u32>(), metrics: v::<Option<serde_json::Value>>(), digest: v::<Option<dml_core::Digest>>(), error: v::<Option<String>>() } }
fn f1304() where dml_net::view::TrainedView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1305() -> dml_net::view::TrainingView { dml_net::view::TrainingView { id: v::<dml_core::Digest>(), name: v::<Option<String>>(), state: v::<dml_core::training::State>(), progress: v::<f64>(), task: v::<dml_core::Task>(), dataset: v::<dml_core::Digest>(), target: v::<String>(), features: v::<Vec<String>>(), group: v::<Option<String>>(), validation: v::<dml_net::view::NewValidation>(), seed: v::<u64>(), priority: v::<i32>(), created_ms: v::<u64>(), best: v::<Option<dml_core::Digest>>(), models: v::<Vec<dml_net::view::TrainedView>>(), ensemble: v::<Option<dml_net::view::NewEnsemble>>(), metric: v::<Option<String>>() } }
fn f1306(a: &dml_net::view::TrainingView) { let _: &str = dml_net::view::TrainingView::ranked_by(a); }
fn f1307() where dml_net::view::TrainingView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1308() -> dml_net::view::TrialsView { dml_net::view::TrialsView { study: v::<dml_core::Digest>(), metric: v::<String>(), items: v::<Vec<dml_compute::search::Trial>>() } }
fn f1309() where dml_net::view::TrialsView: Clone + Debug + DeserializeOwned + JsonSchema + Send + Serialize + Sync {}

fn f1310(x: dml_net::view::Tried) {
    type E = dml_net::view::Tried;
    let _: [dml_net::view::Tried; _] = [E::Fixed(v::<dml_core::Value>()), E::Sought(v::<dml_net::view::Sought>())];
    match x { E::Fixed { .. } | E::Sought { .. } => {} }
}
fn f1311() where dml_net::view::Tried: Clone + Debug + PartialEq + Send + Sync + std::str::FromStr {}
fn f1312(a: Option<&serde_json::Value>) { let _: Option<dml_compute::metrics::Report> = dml_net::view::report(a); }
const _: usize = dml_net::words::LONGEST_NAME;
fn f1313(a: u64) { let _: String = dml_net::words::ago(a); }
fn f1314(a: u64) { let _: String = dml_net::words::count(a); }
fn f1315(a: u64, b: &str) { let _: String = dml_net::words::counted(a, b); }
fn f1316(a: f64) { let _: usize = dml_net::words::decimals(a); }
fn f1317(a: &dml_compute::metrics::Report, b: &str) { let _: Option<String> = dml_net::words::interval(a, b); }
fn f1318(a: char) { let _: bool = dml_net::words::is_nameable(a); }
fn f1319(a: &dml_compute::metrics::Report, b: &str) { let _: String = dml_net::words::metric(a, b); }
fn f1320(a: f64) { let _: String = dml_net::words::number(a); }
fn f1321(a: u64) { let _: String = dml_net::words::size(a); }
fn f1322(a: u64) { let _: String = dml_net::words::span(a); }
fn f1323(a: u64) { let _: String = dml_net::words::until(a); }

fn f1324() -> dml_net::worker::Options { dml_net::worker::Options { name: v::<String>(), slots: v::<usize>(), address: v::<Option<SocketAddr>>(), cache_bytes: v::<usize>(), guarded: v::<bool>(), logs: v::<Option<Arc<dml_net::logs::Logs>>>() } }
fn f1325() where dml_net::worker::Options: Clone + Debug + Default + Send + Sync {}

// Types with several paths.
const _: fn(dml_core::node::Settings) -> dml_net::db::Settings = |x| x;
const _: fn(dml_net::Client) -> dml_net::client::Client = |x| x;
const _: fn(dml_net::ClientError) -> dml_net::client::ClientError = |x| x;
const _: fn(dml_net::Cluster) -> dml_net::cluster::Cluster = |x| x;
const _: fn(dml_net::Db) -> dml_net::db::Db = |x| x;
const _: fn(dml_net::Peer) -> dml_net::peer::Peer = |x| x;
const _: fn(dml_net::Problem) -> dml_net::problem::Problem = |x| x;
const _: fn(dml_net::Worker) -> dml_net::worker::Worker = |x| x;
