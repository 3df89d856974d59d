// Generated from the rustdoc JSON of dml-compute 0.1.0. Frozen: see tests/compat/README.md.

use super::*;

const _: () = { use dml_compute::{Block, Domain, Encoding, Engine, Fit, Folded, Inputs, Kind, Learner, MemoryInputs, Model, Outcome, Param, ParamError, Predict, Registry, Rows, Scores, Shape, WorkError, engine, ensemble, error, kind, learner, learners, metrics, model, onnx, pipeline, plot, prepare, registry, search, table}; };
const _: () = { use dml_compute::engine::{Engine, Evaluation, HeldOut, Inputs, Judged, MIN_ROWS, MemoryInputs, Outcome, ProblemError, Rounds, check_problem, in_groups, parts, shape, suggested_task}; };
const _: () = { use dml_compute::ensemble::{alike, combine, stack}; };
const _: () = { use dml_compute::error::{WorkError}; };
const _: () = { use dml_compute::kind::{Domain, Kind, Param, ParamError}; };
const _: () = { use dml_compute::learner::{Block, Encoding, Fit, Folded, Kept, Learner, PART_ROWS, Predict, Rows, Scores, Shape}; };
const _: () = { use dml_compute::learners::{bernoulli_nb, coordinate, counts, decision_tree, descent, elastic_net, extra_trees, gaussian_nb, glm, gradient_boosting, gram, knn_classifier, knn_regressor, lasso, linear, linear_svm, linear_svr, linfa_linear, logistic, multinomial_nb, neighbors, panel, random_forest, ridge, ridge_classifier, sgd_classifier, sgd_regressor, softmax, symmetric, trees, walk}; };
const _: () = { use dml_compute::learners::bernoulli_nb::{BernoulliNb, Switches}; };
const _: () = { use dml_compute::learners::coordinate::{Coordinates}; };
const _: () = { use dml_compute::learners::counts::{Counts, params, plan, priors, total, unit}; };
const _: () = { use dml_compute::learners::decision_tree::{DecisionTree}; };
const _: () = { use dml_compute::learners::descent::{Descent, Found, Goal, Loss, Search, Sums, from_mean, pairs, params, tol_of_classes}; };
const _: () = { use dml_compute::learners::elastic_net::{ElasticNet}; };
const _: () = { use dml_compute::learners::extra_trees::{EXTRA_TREES}; };
const _: () = { use dml_compute::learners::gaussian_nb::{Class, Classes, GaussianNb, Spread}; };
const _: () = { use dml_compute::learners::glm::{Exponential, GLM}; };
const _: () = { use dml_compute::learners::gradient_boosting::{GradientBoosting, Growth, Part, State}; };
const _: () = { use dml_compute::learners::gram::{Affine, LeastSquares, MAX_WIDTH, Moments, Targets, kind, plan, unit}; };
const _: () = { use dml_compute::learners::knn_classifier::{KnnClassifier, Voters}; };
const _: () = { use dml_compute::learners::knn_regressor::{KnnRegressor}; };
const _: () = { use dml_compute::learners::lasso::{Lasso}; };
const _: () = { use dml_compute::learners::linear::{Linear}; };
const _: () = { use dml_compute::learners::linear_svm::{LINEAR_SVM}; };
const _: () = { use dml_compute::learners::linear_svr::{LINEAR_SVR}; };
const _: () = { use dml_compute::learners::linfa_linear::{LinfaLinear}; };
const _: () = { use dml_compute::learners::logistic::{LOGISTIC}; };
const _: () = { use dml_compute::learners::multinomial_nb::{Chances, MultinomialNb}; };
const _: () = { use dml_compute::learners::neighbors::{MAX_CELLS, Neighbors, fold, params, plan, unit}; };
const _: () = { use dml_compute::learners::panel::{Column, Panel, ROWS}; };
const _: () = { use dml_compute::learners::random_forest::{RANDOM_FOREST}; };
const _: () = { use dml_compute::learners::ridge::{Ridge}; };
const _: () = { use dml_compute::learners::ridge_classifier::{RidgeClassifier}; };
const _: () = { use dml_compute::learners::sgd_classifier::{SGD_CLASSIFIER}; };
const _: () = { use dml_compute::learners::sgd_regressor::{SGD_REGRESSOR}; };
const _: () = { use dml_compute::learners::softmax::{Softmax, outputs, softmax}; };
const _: () = { use dml_compute::learners::symmetric::{Symmetric, dot}; };
const _: () = { use dml_compute::learners::trees::{Bins, Ensemble, Forest, Node, Tree, bins, ensemble, tree}; };
const _: () = { use dml_compute::learners::trees::bins::{Bins, MAX_BINS}; };
const _: () = { use dml_compute::learners::trees::ensemble::{Ensemble, Link}; };
const _: () = { use dml_compute::learners::trees::tree::{Node, Tree}; };
const _: () = { use dml_compute::learners::walk::{RowLoss, Stepwise, Walk, params}; };
const _: () = { use dml_compute::metrics::{ClassTally, Confusion, Curves, LearningCurve, LearningPoint, MAX_CONFUSION, Metrics, NumberTally, Permutation, PermutedTally, Report, RocCurve, Sample, Tally, compare, primary, rank, ranking, second, shown}; };
const _: () = { use dml_compute::model::{Model, OTHER, PredictError, Predictor}; };
const _: () = { use dml_compute::onnx::{Attribute, Graph, OnnxError, Type, Value}; };
const _: () = { use dml_compute::pipeline::{Code, Encoded, MAX_CODES, MAX_ONE_HOT, MIN_IDENTIFIERS, Pipeline}; };
const _: () = { use dml_compute::plot::{CURVES, LABELS, draw, draw_study}; };
const _: () = { use dml_compute::prepare::{Feature, FeatureValues, MAX_CATEGORY_BYTES, MAX_CLASSES, Moments, Profile, Targets}; };
const _: () = { use dml_compute::registry::{AnyLearner, AnyModel, AnyState, KindError, Registry}; };
const _: () = { use dml_compute::search::{History, STARTUP, Suggestion, Trial, importance, is_endless, rungs, size, suggest, table}; };
const _: () = { use dml_compute::table::{ArrowTable, CHUNK_BYTES, CHUNK_CELLS, CsvOfLines, FeatherWriter, Importer, Limits, NdJson, ParquetTable, ParquetWriter, Place, STREAM_END, Statistics, TableError, Typed, cast, column_type, data_type, date_text, decode, decode_shared, encode, from_json_rows, is_arrow, is_ndjson, is_parquet, read_arrow, read_parquet, read_rows, read_rows_as, read_table, rewritten, stream_part, to_json_rows, write_csv, write_ndjson}; };

fn f441() -> dml_compute::Block { dml_compute::Block { x: v::<ndarray::Array2<f64>>(), y: v::<ndarray::Array1<f64>>(), rows: v::<Vec<u64>>(), together: v::<Vec<u64>>() } }
fn f442() where dml_compute::Block: Clone + Debug + Send + Sync {}

fn f443(x: dml_compute::Domain) {
    type E = dml_compute::Domain;
    let _: [dml_compute::Domain; _] = [E::Float { default: v::<f64>(), min: v::<f64>(), max: v::<f64>() }, E::Int { default: v::<i64>(), min: v::<i64>(), max: v::<i64>() }, E::Bool { default: v::<bool>() }, E::Choice { default: v::<&'static str>(), choices: v::<&'static [&'static str]>() }];
    match x { E::Float { .. } | E::Int { .. } | E::Bool { .. } | E::Choice { .. } => {} }
}
fn f444() where dml_compute::Domain: Clone + Debug + JsonSchema + Send + Serialize + Sync {}

fn f445(x: dml_compute::Encoding) {
    type E = dml_compute::Encoding;
    let _: [dml_compute::Encoding; _] = [E::Dense, E::Counts, E::Codes];
    match x { E::Dense { .. } | E::Counts { .. } | E::Codes { .. } => {} }
}
fn f446() where dml_compute::Encoding: Copy + Debug + Eq + Send + Sync {}

fn f447(a: &dml_compute::Engine, b: &dml_core::StudySpec, c: &dml_core::Dataset, d: &dml_compute::search::History) { let _: Option<dml_core::TrainingSpec> = dml_compute::Engine::best(a, b, c, d); }
fn f448(a: dml_compute::Registry) { let _: dml_compute::Engine = dml_compute::Engine::new(a); }
fn f449(a: dml_compute::Engine, b: usize) { let _: dml_compute::Engine = dml_compute::Engine::with_cache_bytes(a, b); }
fn f450(a: &dml_compute::Engine) { dml_compute::Engine::rest(a); }
fn f451(a: &dml_compute::Engine) { let _: &dml_compute::Registry = dml_compute::Engine::registry(a); }
fn f452(a: &dml_compute::Engine, b: &dml_core::Dataset) { let _: dml_core::Plan = dml_compute::Engine::plan_prepare(a, b); }
fn f453(a: &dml_compute::Engine, b: &str, c: &dml_core::Params, d: &dml_compute::Shape) { let _: Result<dml_core::Plan, dml_compute::registry::KindError> = dml_compute::Engine::plan_fit(a, b, c, d); }
fn f454(a: &dml_compute::Engine, b: &str, c: &dml_core::Params, d: &dml_compute::Shape) { let _: Result<dml_core::Plan, dml_compute::registry::KindError> = dml_compute::Engine::plan_gradual(a, b, c, d); }
fn f455(a: &dml_compute::Engine, b: &dml_core::Dataset) { let _: dml_core::Plan = dml_compute::Engine::plan_evaluate(a, b); }
fn f456(a: &dml_compute::Engine, b: &dml_core::Dataset) { let _: dml_core::Plan = dml_compute::Engine::plan_predict(a, b); }
fn f457(a: &dml_compute::Engine, b: &dml_core::JobSpec, c: u32, d: u32, e: Option<&[u8]>, f: &dyn dml_compute::Inputs) { let _: Result<Vec<u8>, dml_compute::WorkError> = dml_compute::Engine::unit(a, b, c, d, e, f); }
fn f458(a: &dml_core::JobSpec, b: u32, c: u32, d: Option<&[u8]>) { let _: Result<Vec<u8>, dml_compute::WorkError> = dml_compute::Engine::give_up(a, b, c, d); }
fn f459(a: &dml_compute::Engine, b: &dml_core::JobSpec, c: u32, d: Option<&[u8]>, e: &[impl AsRef<[u8]>], f: &dyn dml_compute::Inputs) { let _: Result<dml_compute::Outcome, dml_compute::WorkError> = dml_compute::Engine::fold(a, b, c, d, e, f); }
fn f460(a: &dml_compute::Engine, b: &dml_core::JobSpec, c: &dyn dml_compute::Inputs) { let _: Result<Vec<u8>, dml_compute::WorkError> = dml_compute::Engine::run(a, b, c); }
fn f461() where dml_compute::Engine: Send + Sync {}

fn f462<'a>() -> dml_compute::Fit<'a> { dml_compute::Fit { task: v::<dml_core::Task>(), classes: v::<usize>(), params: v::<&'a dml_core::Params>(), seed: v::<u64>(), plan: v::<dml_core::Plan>(), rows: v::<&'a dyn dml_compute::Rows>() } }
fn f463<T: Send>(a: &dml_compute::Fit<'_>, b: std::ops::Range<usize>, c: impl Fn(&dml_compute::Block) -> Result<T, dml_compute::WorkError> + Sync, d: impl FnMut(T)) { let _: Result<(), dml_compute::WorkError> = <dml_compute::Fit<'_>>::each_block::<T>(a, b, c, d); }
fn f464<T: Send>(a: &dml_compute::Fit<'_>, b: std::ops::Range<usize>, c: impl Fn() -> T + Sync, d: impl Fn(&mut T, &dml_compute::Block) -> Result<(), dml_compute::WorkError> + Sync, e: impl FnMut(T)) { let _: Result<(), dml_compute::WorkError> = <dml_compute::Fit<'_>>::each_sum::<T>(a, b, c, d, e); }
fn f465(a: &dml_compute::Fit<'_>) { let _: Vec<f64> = <dml_compute::Fit<'_>>::class_weights(a); }
fn f466(a: &dml_compute::Fit<'_>, b: &str) { let _: Result<(), dml_compute::WorkError> = <dml_compute::Fit<'_>>::at_least_two_classes(a, b); }
fn f467(a: &dml_compute::Fit<'_>) { let _: Result<dml_compute::Block, dml_compute::WorkError> = <dml_compute::Fit<'_>>::all_rows(a); }

fn f468<S, M>(x: dml_compute::Folded<S, M>) {
    type E<S, M> = dml_compute::Folded<S, M>;
    let _: [dml_compute::Folded<S, M>; _] = [E::Next(v::<S>()), E::Done(v::<M>())];
    match x { E::Next { .. } | E::Done { .. } => {} }
}
fn f469<S, M, N>(a: dml_compute::Folded<S, M>, b: impl FnOnce(M) -> N) { let _: dml_compute::Folded<S, N> = <dml_compute::Folded<S, M>>::map::<N>(a, b); }

fn f470<This: dml_compute::Inputs>(a: &This, b: dml_core::Digest) { let _: Result<Arc<dml_core::Dataset>, dml_compute::WorkError> = <This as dml_compute::Inputs>::dataset(a, b); }
fn f471<This: dml_compute::Inputs>(a: &This, b: dml_core::Digest) { let _: Result<bytes::Bytes, dml_compute::WorkError> = <This as dml_compute::Inputs>::blob(a, b); }
fn f472<This: dml_compute::Inputs>(a: &This, b: dml_core::Digest, c: usize) { let _: Result<bytes::Bytes, dml_compute::WorkError> = <This as dml_compute::Inputs>::chunk(a, b, c); }
fn f473(_: &dyn dml_compute::Inputs) {}
struct RequiredInputs;
impl dml_compute::Inputs for RequiredInputs {
    fn dataset(&self, _: dml_core::Digest) -> Result<Arc<dml_core::Dataset>, dml_compute::WorkError> { v() }
    fn blob(&self, _: dml_core::Digest) -> Result<bytes::Bytes, dml_compute::WorkError> { v() }
}
struct AllInputs;
impl dml_compute::Inputs for AllInputs {
    fn dataset(&self, _: dml_core::Digest) -> Result<Arc<dml_core::Dataset>, dml_compute::WorkError> { v() }
    fn blob(&self, _: dml_core::Digest) -> Result<bytes::Bytes, dml_compute::WorkError> { v() }
    fn chunk(&self, _: dml_core::Digest, _: usize) -> Result<bytes::Bytes, dml_compute::WorkError> { v() }
}

fn f474() -> dml_compute::Kind { dml_compute::Kind { name: v::<&'static str>(), about: v::<&'static str>(), tasks: v::<Vec<dml_core::Task>>(), params: v::<Vec<dml_compute::Param>>(), default: v::<bool>(), parallel: v::<bool>(), deterministic: v::<bool>(), exportable: v::<Vec<&'static str>>(), encoding: v::<dml_compute::Encoding>() } }
fn f475(a: &dml_compute::Kind, b: &dml_core::Params) { let _: Result<dml_core::Params, dml_compute::ParamError> = dml_compute::Kind::check(a, b); }
fn f476() where dml_compute::Kind: Clone + Debug + JsonSchema + Send + Serialize + Sync {}

fn f477<This: dml_compute::Learner>(a: &This) { let _: dml_compute::Kind = <This as dml_compute::Learner>::kind(a); }
fn f478<This: dml_compute::Learner>(a: &This, b: &dml_core::Params, c: &dml_compute::Shape) { let _: dml_core::Plan = <This as dml_compute::Learner>::plan(a, b, c); }
fn f479<This: dml_compute::Learner>(a: &This, b: &dml_compute::Fit<'_>) { let _: Result<This::State, dml_compute::WorkError> = <This as dml_compute::Learner>::start(a, b); }
fn f480<This: dml_compute::Learner>(a: &This, b: &dml_compute::Fit<'_>, c: u32, d: u32, e: &This::State) { let _: Result<This::Partial, dml_compute::WorkError> = <This as dml_compute::Learner>::unit(a, b, c, d, e); }
fn f481<This: dml_compute::Learner>(a: &This, b: &dml_compute::Fit<'_>, c: u32, d: This::State, e: Vec<This::Partial>) { let _: Result<dml_compute::Folded<This::State, This::Model>, dml_compute::WorkError> = <This as dml_compute::Learner>::fold(a, b, c, d, e); }
fn f482<This: dml_compute::Learner>(a: &This, b: &dml_compute::Fit<'_>, c: This::State) { let _: Option<This::Model> = <This as dml_compute::Learner>::so_far(a, b, c); }
fn f483<This: dml_compute::Learner>(a: &This) { let _: bool = <This as dml_compute::Learner>::is_gradual(a); }
struct RequiredLearner;
impl dml_compute::Learner for RequiredLearner {
    type State = ();
    type Partial = ();
    type Model = RequiredPredict;
    fn kind(&self) -> dml_compute::Kind { v() }
    fn plan(&self, _: &dml_core::Params, _: &dml_compute::Shape) -> dml_core::Plan { v() }
    fn start(&self, _: &dml_compute::Fit<'_>) -> Result<Self::State, dml_compute::WorkError> { v() }
    fn unit(&self, _: &dml_compute::Fit<'_>, _: u32, _: u32, _: &Self::State) -> Result<Self::Partial, dml_compute::WorkError> { v() }
    fn fold(&self, _: &dml_compute::Fit<'_>, _: u32, _: Self::State, _: Vec<Self::Partial>) -> Result<dml_compute::Folded<Self::State, Self::Model>, dml_compute::WorkError> { v() }
}
struct AllLearner;
impl dml_compute::Learner for AllLearner {
    type State = ();
    type Partial = ();
    type Model = RequiredPredict;
    fn kind(&self) -> dml_compute::Kind { v() }
    fn plan(&self, _: &dml_core::Params, _: &dml_compute::Shape) -> dml_core::Plan { v() }
    fn start(&self, _: &dml_compute::Fit<'_>) -> Result<Self::State, dml_compute::WorkError> { v() }
    fn unit(&self, _: &dml_compute::Fit<'_>, _: u32, _: u32, _: &Self::State) -> Result<Self::Partial, dml_compute::WorkError> { v() }
    fn fold(&self, _: &dml_compute::Fit<'_>, _: u32, _: Self::State, _: Vec<Self::Partial>) -> Result<dml_compute::Folded<Self::State, Self::Model>, dml_compute::WorkError> { v() }
    fn so_far(&self, _: &dml_compute::Fit<'_>, _: Self::State) -> Option<Self::Model> { v() }
    fn is_gradual(&self) -> bool { v() }
}

fn f484(a: &mut dml_compute::MemoryInputs, b: impl Into<bytes::Bytes>) { let _: dml_core::Digest = dml_compute::MemoryInputs::put(a, b); }
fn f485(a: &mut dml_compute::MemoryInputs, b: &[arrow_array::RecordBatch], c: Vec<dml_core::Column>) { let _: Arc<dml_core::Dataset> = dml_compute::MemoryInputs::put_table(a, b, c); }
fn f486() where dml_compute::MemoryInputs: Debug + Default + Send + Sync + dml_compute::Inputs {}

fn f487() -> dml_compute::Model { dml_compute::Model { task: v::<dml_core::Task>(), target: v::<String>(), classes: v::<Vec<String>>(), kind: v::<String>(), params: v::<dml_core::Params>(), seed: v::<u64>(), rows: v::<u64>(), features: v::<Vec<(String, dml_core::ColumnType)>>(), pipeline: v::<dml_compute::pipeline::Pipeline>(), learner: v::<Vec<u8>>() } }
fn f488(a: &dml_compute::Model) { let _: Vec<u8> = dml_compute::Model::to_bytes(a); }
fn f489(a: &[u8]) { let _: Result<dml_compute::Model, dml_compute::WorkError> = dml_compute::Model::from_bytes(a); }
fn f490(a: &dml_compute::Model, b: &dml_compute::Registry) { let _: Result<String, dml_compute::WorkError> = dml_compute::Model::to_json(a, b); }
fn f491(a: &dml_compute::Model) { let _: Vec<(String, dml_core::ColumnType)> = dml_compute::Model::inputs(a); }
fn f492(a: &dml_compute::Model, b: &dml_compute::Registry) { let _: Result<dml_compute::model::Predictor<&dml_compute::Model>, dml_compute::WorkError> = dml_compute::Model::predictor(a, b); }
fn f493(a: &dml_compute::Model, b: &dml_compute::Registry, c: &arrow_array::RecordBatch) { let _: Result<arrow_array::RecordBatch, dml_compute::model::PredictError> = dml_compute::Model::predict(a, b, c); }
fn f494(a: &dml_compute::Model, b: &dml_compute::Scores) { let _: arrow_array::RecordBatch = dml_compute::Model::output(a, b); }
fn f495(a: &dml_compute::Model, b: &dml_compute::Registry, c: &str) { let _: Result<Vec<u8>, dml_compute::onnx::OnnxError> = dml_compute::Model::to_onnx(a, b, c); }
fn f496() where dml_compute::Model: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f497() -> dml_compute::Outcome { dml_compute::Outcome { state: v::<Vec<u8>>(), finished: v::<bool>() } }
fn f498() where dml_compute::Outcome: Clone + Debug + Eq + Send + Sync {}

fn f499() -> dml_compute::Param { dml_compute::Param { name: v::<&'static str>(), about: v::<&'static str>(), domain: v::<dml_compute::Domain>() } }
fn f500() { let _: dml_compute::Param = dml_compute::Param::class_weight(); }
fn f501() where dml_compute::Param: Clone + Debug + JsonSchema + Send + Serialize + Sync {}

fn f502(x: dml_compute::ParamError) {
    type E = dml_compute::ParamError;
    let _: [dml_compute::ParamError; _] = [E::Unknown { kind: v::<&'static str>(), name: v::<String>(), known: v::<String>() }, E::Value { kind: v::<&'static str>(), name: v::<&'static str>(), wanted: v::<String>(), given: v::<String>() }];
}
fn f503() { fn is<X: From<dml_compute::ParamError>>() {} is::<dml_compute::registry::KindError>(); }
fn f504() where dml_compute::ParamError: Clone + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f505<This: dml_compute::Predict>(a: &This, b: &ndarray::Array2<f64>) { let _: dml_compute::Scores = <This as dml_compute::Predict>::predict(a, b); }
fn f506<This: dml_compute::Predict>(a: &This, b: &ndarray::Array2<f64>, c: &mut dyn FnMut(u32, dml_compute::Scores)) { <This as dml_compute::Predict>::staged(a, b, c); }
fn f507<This: dml_compute::Predict>(a: &This) { let _: Option<Vec<f64>> = <This as dml_compute::Predict>::importance(a); }
fn f508<This: dml_compute::Predict>(a: &This, b: &mut dml_compute::onnx::Graph, c: dml_compute::onnx::Value) { let _: Option<dml_compute::onnx::Value> = <This as dml_compute::Predict>::onnx(a, b, c); }
fn f509(_: &dyn dml_compute::Predict) {}
#[derive(Debug, Serialize, Deserialize)] struct RequiredPredict;
impl dml_compute::Predict for RequiredPredict {
    fn predict(&self, _: &ndarray::Array2<f64>) -> dml_compute::Scores { v() }
}
#[derive(Debug, Serialize, Deserialize)] struct AllPredict;
impl dml_compute::Predict for AllPredict {
    fn predict(&self, _: &ndarray::Array2<f64>) -> dml_compute::Scores { v() }
    fn staged(&self, _: &ndarray::Array2<f64>, _: &mut dyn FnMut(u32, dml_compute::Scores)) { v() }
    fn importance(&self) -> Option<Vec<f64>> { v() }
    fn onnx(&self, _: &mut dml_compute::onnx::Graph, _: dml_compute::onnx::Value) -> Option<dml_compute::onnx::Value> { v() }
}

fn f510() { let _: dml_compute::Registry = dml_compute::Registry::empty(); }
fn f511(a: &dml_compute::Registry) { let _: Vec<dml_compute::Kind> = dml_compute::Registry::gradual(a); }
fn f512(a: &mut dml_compute::Registry, b: impl dml_compute::Learner) { let _: Result<(), dml_compute::registry::KindError> = dml_compute::Registry::add(a, b); }
fn f513(a: &dml_compute::Registry, b: &str) { let _: Result<&dyn dml_compute::registry::AnyLearner, dml_compute::registry::KindError> = dml_compute::Registry::get(a, b); }
fn f514(a: &dml_compute::Registry) { let _: Vec<dml_compute::Kind> = dml_compute::Registry::kinds(a); }
fn f515(a: &dml_compute::Registry, b: dml_core::Task) { let _: Vec<dml_compute::Kind> = dml_compute::Registry::defaults(a, b); }
fn f516(a: &dml_compute::Registry, b: &str, c: dml_core::Task, d: &dml_core::Params) { let _: Result<dml_core::Params, dml_compute::registry::KindError> = dml_compute::Registry::check(a, b, c, d); }
fn f517() where dml_compute::Registry: Default + Send + Sync {}

fn f518<This: dml_compute::Rows>(a: &This) { let _: usize = <This as dml_compute::Rows>::chunks(a); }
fn f519<This: dml_compute::Rows>(a: &This, b: usize) { let _: Result<Arc<dml_compute::Block>, dml_compute::WorkError> = <This as dml_compute::Rows>::block(a, b); }
fn f520<This: dml_compute::Rows>(a: &This, b: usize) { let _: Result<Arc<dml_compute::Block>, dml_compute::WorkError> = <This as dml_compute::Rows>::block_once(a, b); }
fn f521<This: dml_compute::Rows>(a: &This, b: usize, c: &mut dyn FnMut(&dml_compute::Block) -> Result<(), dml_compute::WorkError>) { let _: Result<(), dml_compute::WorkError> = <This as dml_compute::Rows>::parts(a, b, c); }
fn f522<This: dml_compute::Rows>(a: &This) { let _: Result<dml_compute::Block, dml_compute::WorkError> = <This as dml_compute::Rows>::sample(a); }
fn f523<This: dml_compute::Rows>(a: &This) { let _: usize = <This as dml_compute::Rows>::width(a); }
fn f524<This: dml_compute::Rows>(a: &This) { let _: Vec<(f64, f64)> = <This as dml_compute::Rows>::ranges(a); }
fn f525<This: dml_compute::Rows>(a: &This) { let _: Vec<u64> = <This as dml_compute::Rows>::class_rows(a); }
fn f526<This: dml_compute::Rows>(a: &This) { let _: Option<dml_compute::prepare::Moments> = <This as dml_compute::Rows>::target(a); }
fn f527<This: dml_compute::Rows>(a: &This, b: dml_core::Digest) { let _: Option<dml_compute::learner::Kept> = <This as dml_compute::Rows>::recall(a, b); }
fn f528<This: dml_compute::Rows>(a: &This, b: dml_core::Digest, c: usize, d: dml_compute::learner::Kept) { <This as dml_compute::Rows>::keep(a, b, c, d); }
fn f529<This: dml_compute::Rows>(a: &This, b: dml_core::Digest) { <This as dml_compute::Rows>::forget(a, b); }
fn f530(_: &dyn dml_compute::Rows) {}
struct RequiredRows;
impl dml_compute::Rows for RequiredRows {
    fn chunks(&self) -> usize { v() }
    fn block(&self, _: usize) -> Result<Arc<dml_compute::Block>, dml_compute::WorkError> { v() }
    fn sample(&self) -> Result<dml_compute::Block, dml_compute::WorkError> { v() }
    fn width(&self) -> usize { v() }
    fn class_rows(&self) -> Vec<u64> { v() }
    fn target(&self) -> Option<dml_compute::prepare::Moments> { v() }
}
struct AllRows;
impl dml_compute::Rows for AllRows {
    fn chunks(&self) -> usize { v() }
    fn block(&self, _: usize) -> Result<Arc<dml_compute::Block>, dml_compute::WorkError> { v() }
    fn block_once(&self, _: usize) -> Result<Arc<dml_compute::Block>, dml_compute::WorkError> { v() }
    fn parts(&self, _: usize, _: &mut dyn FnMut(&dml_compute::Block) -> Result<(), dml_compute::WorkError>) -> Result<(), dml_compute::WorkError> { v() }
    fn sample(&self) -> Result<dml_compute::Block, dml_compute::WorkError> { v() }
    fn width(&self) -> usize { v() }
    fn ranges(&self) -> Vec<(f64, f64)> { v() }
    fn class_rows(&self) -> Vec<u64> { v() }
    fn target(&self) -> Option<dml_compute::prepare::Moments> { v() }
    fn recall(&self, _: dml_core::Digest) -> Option<dml_compute::learner::Kept> { v() }
    fn keep(&self, _: dml_core::Digest, _: usize, _: dml_compute::learner::Kept) { v() }
    fn forget(&self, _: dml_core::Digest) { v() }
}

fn f531(x: dml_compute::Scores) {
    type E = dml_compute::Scores;
    let _: [dml_compute::Scores; _] = [E::Values(v::<ndarray::Array1<f64>>()), E::Probabilities(v::<ndarray::Array2<f64>>())];
    match x { E::Values { .. } | E::Probabilities { .. } => {} }
}
fn f532() where dml_compute::Scores: Clone + Debug + PartialEq + Send + Sync {}

fn f533() -> dml_compute::Shape { dml_compute::Shape { rows: v::<u64>(), columns: v::<usize>(), chunks: v::<usize>(), classes: v::<usize>() } }
fn f534() where dml_compute::Shape: Copy + Debug + Send + Sync {}

fn f535(x: dml_compute::WorkError) {
    type E = dml_compute::WorkError;
    let _: [dml_compute::WorkError; _] = [E::Input(v::<String>()), E::Unavailable(v::<String>()), E::Corrupt { what: v::<&'static str>(), why: v::<String>() }];
}
fn f536() { fn is<X: From<dml_compute::WorkError>>() {} is::<dml_compute::model::PredictError>(); }
fn f537() { fn is<X: From<dml_compute::WorkError>>() {} is::<dml_compute::onnx::OnnxError>(); }
fn f538() where dml_compute::WorkError: Debug + Display + Send + Sync + std::error::Error {}

fn f539() -> dml_compute::engine::Evaluation { dml_compute::engine::Evaluation { report: v::<dml_compute::metrics::Report>(), importance: v::<Option<BTreeMap<String, f64>>>(), permutation: v::<Option<dml_compute::metrics::Permutation>>(), curves: v::<Option<dml_compute::metrics::Curves>>() } }
fn f540(a: &[u8]) { let _: Result<dml_compute::engine::Evaluation, dml_compute::WorkError> = dml_compute::engine::Evaluation::from_json(a); }
fn f541() where dml_compute::engine::Evaluation: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f542(a: Arc<dml_core::Dataset>, b: dml_core::job::Problem, c: &dml_core::Split, d: &[String], e: usize, f: &dyn dml_compute::Inputs) { let _: Result<dml_compute::engine::HeldOut, dml_compute::WorkError> = dml_compute::engine::HeldOut::read(a, b, c, d, e, f); }
fn f543<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::engine::HeldOut, b: &dml_compute::model::Predictor<M>, c: &dyn dml_compute::Inputs) { let _: Result<dml_compute::Scores, dml_compute::WorkError> = dml_compute::engine::HeldOut::scores::<M>(a, b, c); }
fn f544(a: &dml_compute::engine::HeldOut, b: dml_core::Method, c: &[&dml_compute::Scores]) { let _: Option<dml_compute::engine::Judged> = dml_compute::engine::HeldOut::judge(a, b, c); }
fn f545() where dml_compute::engine::HeldOut: Send + Sync {}

fn f546() -> dml_compute::engine::Judged { dml_compute::engine::Judged { weights: v::<Vec<f64>>(), report: v::<dml_compute::metrics::Report>() } }
fn f547() where dml_compute::engine::Judged: Clone + Debug + PartialEq + Send + Sync {}
const _: u64 = dml_compute::engine::MIN_ROWS;

fn f548(x: dml_compute::engine::ProblemError) {
    type E = dml_compute::engine::ProblemError;
    let _: [dml_compute::engine::ProblemError; _] = [E::TargetMissing { target: v::<String>(), known: v::<String>(), near: v::<Option<String>>() }, E::TargetBlank { target: v::<String>() }, E::TargetConstant { target: v::<String>(), value: v::<String>() }, E::TargetNotNumeric { target: v::<String>(), type_name: v::<&'static str>(), advice: v::<String>() }, E::TargetNotClasses { target: v::<String>(), type_name: v::<&'static str>() }, E::TooManyClasses { target: v::<String>(), classes: v::<String>(), rows: v::<u64>(), advice: v::<String>() }, E::ClassWithOneRow { target: v::<String>(), class: v::<String>() }, E::NoFeatures { target: v::<String>() }, E::FeatureMissing { feature: v::<String>(), known: v::<String>(), near: v::<Option<String>>() }, E::GroupMissing { group: v::<String>(), known: v::<String>(), near: v::<Option<String>>() }, E::TargetAmongFeatures { target: v::<String>() }, E::TooFewRows { target: v::<String>(), rows: v::<u64>() }];
}
fn f549(a: &dml_compute::engine::ProblemError) { let _: &'static str = dml_compute::engine::ProblemError::code(a); }
fn f550(a: &dml_compute::engine::ProblemError) { let _: &str = dml_compute::engine::ProblemError::column(a); }
fn f551() where dml_compute::engine::ProblemError: Clone + Debug + Display + Eq + Send + Sync + std::error::Error {}

fn f552<'a>(a: &'a dml_compute::Engine, b: &'a dml_core::JobSpec, c: u32, d: Option<&[u8]>, e: &'a dyn dml_compute::Inputs) { let _: Result<dml_compute::engine::Rounds<'a>, dml_compute::WorkError> = <dml_compute::engine::Rounds<'a>>::new(a, b, c, d, e); }
fn f553<'a>(a: &dml_compute::engine::Rounds<'a>) { let _: dml_core::Digest = <dml_compute::engine::Rounds<'a>>::origin(a); }
fn f554<'a>(a: &dml_compute::engine::Rounds<'a>) { let _: u32 = <dml_compute::engine::Rounds<'a>>::round(a); }
fn f555<'a>(a: &dml_compute::engine::Rounds<'a>, b: &[u32]) { let _: Result<Vec<Vec<u8>>, dml_compute::WorkError> = <dml_compute::engine::Rounds<'a>>::units(a, b); }
fn f556<'a>(a: &mut dml_compute::engine::Rounds<'a>, b: &[&[u8]]) { let _: Result<Option<Vec<u8>>, dml_compute::WorkError> = <dml_compute::engine::Rounds<'a>>::fold(a, b); }
fn f557<'a>(a: &dml_compute::engine::Rounds<'a>) { let _: Result<Vec<u8>, dml_compute::WorkError> = <dml_compute::engine::Rounds<'a>>::state(a); }
fn f558(a: &dml_core::Dataset, b: dml_core::Task, c: &str, d: Option<&[String]>) { let _: Result<dml_core::job::Problem, dml_compute::engine::ProblemError> = dml_compute::engine::check_problem(a, b, c, d); }
fn f559(a: dml_core::job::Problem, b: &dml_core::Dataset, c: &str, d: bool) { let _: Result<dml_core::job::Problem, dml_compute::engine::ProblemError> = dml_compute::engine::in_groups(a, b, c, d); }
fn f560(a: &dml_core::Dataset, b: &dml_core::job::Problem) { let _: u64 = dml_compute::engine::parts(a, b); }
fn f561(a: &dml_core::Dataset, b: &dml_core::job::Problem) { let _: dml_compute::Shape = dml_compute::engine::shape(a, b); }
fn f562(a: dml_core::ColumnType) { let _: dml_core::Task = dml_compute::engine::suggested_task(a); }
fn f563(a: usize) { let _: Vec<f64> = dml_compute::ensemble::alike(a); }
fn f564(a: dml_core::Method, b: &[f64], c: &[&dml_compute::Scores]) { let _: Option<dml_compute::Scores> = dml_compute::ensemble::combine(a, b, c); }
fn f565(a: &[&dml_compute::Scores], b: &ndarray::Array1<f64>, c: impl Fn(usize) -> bool) { let _: Vec<f64> = dml_compute::ensemble::stack(a, b, c); }
fn f566(x: &dml_compute::learner::Kept) { let _: &Arc<dyn std::any::Any + Send + Sync> = x; }
const _: usize = dml_compute::learner::PART_ROWS;

fn f567() -> dml_compute::learners::bernoulli_nb::BernoulliNb { dml_compute::learners::bernoulli_nb::BernoulliNb }
fn f568() where dml_compute::learners::bernoulli_nb::BernoulliNb: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f569() -> dml_compute::learners::bernoulli_nb::Switches { dml_compute::learners::bernoulli_nb::Switches { threshold: v::<f64>(), softmax: v::<dml_compute::learners::softmax::Softmax>() } }
fn f570() where dml_compute::learners::bernoulli_nb::Switches: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f571(a: &dml_compute::learners::symmetric::Symmetric, b: Vec<f64>, c: Vec<f64>, d: Vec<f64>) { let _: dml_compute::learners::coordinate::Coordinates = dml_compute::learners::coordinate::Coordinates::new(a, b, c, d); }
fn f572(a: &dml_compute::learners::coordinate::Coordinates) { let _: &[f64] = dml_compute::learners::coordinate::Coordinates::point(a); }
fn f573(a: &dml_compute::learners::coordinate::Coordinates) { let _: &[f64] = dml_compute::learners::coordinate::Coordinates::slope(a); }
fn f574(a: &mut dml_compute::learners::coordinate::Coordinates) { let _: f64 = dml_compute::learners::coordinate::Coordinates::sweep(a); }
fn f575(a: &mut dml_compute::learners::coordinate::Coordinates, b: usize) { dml_compute::learners::coordinate::Coordinates::settle(a, b); }
fn f576(a: &dml_compute::learners::coordinate::Coordinates) { let _: f64 = dml_compute::learners::coordinate::Coordinates::penalty(a); }
fn f577(a: &dml_compute::learners::coordinate::Coordinates, b: &[f64]) { let _: f64 = dml_compute::learners::coordinate::Coordinates::dot(a, b); }
fn f578() where dml_compute::learners::coordinate::Coordinates: Clone + Debug + Send + Sync {}

fn f579() -> dml_compute::learners::counts::Counts { dml_compute::learners::counts::Counts { rows: v::<u64>(), sums: v::<Vec<f64>>() } }
fn f580() where dml_compute::learners::counts::Counts: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
fn f581() { let _: [dml_compute::Param; 2] = dml_compute::learners::counts::params(); }
fn f582(a: &dml_compute::Shape) { let _: dml_core::Plan = dml_compute::learners::counts::plan(a); }
fn f583(a: &dml_compute::Fit<'_>, b: &[dml_compute::learners::counts::Counts]) { let _: Vec<f64> = dml_compute::learners::counts::priors(a, b); }
fn f584(a: &dml_compute::Fit<'_>, b: &[Vec<dml_compute::learners::counts::Counts>]) { let _: Result<Vec<dml_compute::learners::counts::Counts>, dml_compute::WorkError> = dml_compute::learners::counts::total(a, b); }
fn f585(a: &dml_compute::Fit<'_>, b: u32, c: impl Fn(f64) -> Result<f64, String> + Sync) { let _: Result<Vec<dml_compute::learners::counts::Counts>, dml_compute::WorkError> = dml_compute::learners::counts::unit(a, b, c); }

fn f586() -> dml_compute::learners::decision_tree::DecisionTree { dml_compute::learners::decision_tree::DecisionTree }
fn f587() where dml_compute::learners::decision_tree::DecisionTree: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f588<M: Debug>() { fn is<M, X: Debug>() {} is::<M, dml_compute::learners::descent::Descent<M>>(); }
fn f589<M: Clone>() { fn is<M, X: Clone>() {} is::<M, dml_compute::learners::descent::Descent<M>>(); }
fn f590<M: Copy>() { fn is<M, X: Copy>() {} is::<M, dml_compute::learners::descent::Descent<M>>(); }
fn f591<M: dml_compute::Predict + Serialize + serde::de::DeserializeOwned>() { fn is<M, X: dml_compute::Learner>() {} is::<M, dml_compute::learners::descent::Descent<M>>(); }

fn f592(x: dml_compute::learners::descent::Found) {
    type E = dml_compute::learners::descent::Found;
    let _: [dml_compute::learners::descent::Found; _] = [E::Sums(v::<dml_compute::learners::descent::Sums>()), E::Went(v::<dml_compute::learners::descent::Search>())];
    match x { E::Sums { .. } | E::Went { .. } => {} }
}
fn f593() where dml_compute::learners::descent::Found: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f594() -> dml_compute::learners::descent::Goal { dml_compute::learners::descent::Goal { kind: v::<&'static str>(), loss: v::<Box<dyn dml_compute::learners::descent::Loss>>(), l1: v::<f64>(), l2: v::<f64>(), per_row: v::<bool>(), tol: v::<f64>(), relative: v::<bool>(), max_iter: v::<i64>() } }
fn f595() where dml_compute::learners::descent::Goal: Sync {}

fn f596<This: dml_compute::learners::descent::Loss>(a: &This) { let _: usize = <This as dml_compute::learners::descent::Loss>::outputs(a); }
fn f597<This: dml_compute::learners::descent::Loss>(a: &This) { let _: bool = <This as dml_compute::learners::descent::Loss>::coupled(a); }
fn f598<This: dml_compute::learners::descent::Loss>(a: &This, b: &[f64], c: &mut [dml_compute::learners::panel::Column], d: &mut [dml_compute::learners::panel::Column]) { let _: f64 = <This as dml_compute::learners::descent::Loss>::at(a, b, c, d); }
fn f599<This: dml_compute::learners::descent::Loss>(a: &This, b: f64) { let _: Option<String> = <This as dml_compute::learners::descent::Loss>::refuses(a, b); }
fn f600(_: &dyn dml_compute::learners::descent::Loss) {}
struct RequiredLoss;
impl dml_compute::learners::descent::Loss for RequiredLoss {
    fn outputs(&self) -> usize { v() }
    fn coupled(&self) -> bool { v() }
    fn at(&self, _: &[f64], _: &mut [dml_compute::learners::panel::Column], _: &mut [dml_compute::learners::panel::Column]) -> f64 { v() }
}
struct AllLoss;
impl dml_compute::learners::descent::Loss for AllLoss {
    fn outputs(&self) -> usize { v() }
    fn coupled(&self) -> bool { v() }
    fn at(&self, _: &[f64], _: &mut [dml_compute::learners::panel::Column], _: &mut [dml_compute::learners::panel::Column]) -> f64 { v() }
    fn refuses(&self, _: f64) -> Option<String> { v() }
}

fn f601(a: Vec<f64>) { let _: dml_compute::learners::descent::Search = dml_compute::learners::descent::Search::from(a); }
fn f602() where dml_compute::learners::descent::Search: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f603() where dml_compute::learners::descent::Sums: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
fn f604(a: &dml_compute::Fit<'_>, b: impl Fn(f64) -> f64) { let _: Result<Vec<f64>, dml_compute::WorkError> = dml_compute::learners::descent::from_mean(a, b); }
fn f605(a: usize, b: bool) { fn is(_: impl Iterator<Item = (usize, usize)>) {} is(dml_compute::learners::descent::pairs(a, b)); }
fn f606() { let _: [dml_compute::Param; 2] = dml_compute::learners::descent::params(); }
fn f607(a: &dml_compute::Fit<'_>, b: &[f64]) { let _: f64 = dml_compute::learners::descent::tol_of_classes(a, b); }

fn f608() -> dml_compute::learners::elastic_net::ElasticNet { dml_compute::learners::elastic_net::ElasticNet }
fn f609() where dml_compute::learners::elastic_net::ElasticNet: Copy + Debug + Default + Send + Sync + dml_compute::learners::gram::LeastSquares {}
const _: dml_compute::learners::trees::Forest = dml_compute::learners::extra_trees::EXTRA_TREES;

fn f610() -> dml_compute::learners::gaussian_nb::Class { dml_compute::learners::gaussian_nb::Class { prior: v::<f64>(), mean: v::<Vec<f64>>(), variance: v::<Vec<f64>>() } }
fn f611() where dml_compute::learners::gaussian_nb::Class: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f612() -> dml_compute::learners::gaussian_nb::Classes { dml_compute::learners::gaussian_nb::Classes(v::<Vec<dml_compute::learners::gaussian_nb::Class>>()) }
fn f613() where dml_compute::learners::gaussian_nb::Classes: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f614() -> dml_compute::learners::gaussian_nb::GaussianNb { dml_compute::learners::gaussian_nb::GaussianNb }
fn f615() where dml_compute::learners::gaussian_nb::GaussianNb: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f616() where dml_compute::learners::gaussian_nb::Spread: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f617() -> dml_compute::learners::glm::Exponential { dml_compute::learners::glm::Exponential { log: v::<dml_compute::learners::gram::Affine>() } }
fn f618() where dml_compute::learners::glm::Exponential: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}
const _: dml_compute::learners::descent::Descent<dml_compute::learners::glm::Exponential> = dml_compute::learners::glm::GLM;

fn f619() -> dml_compute::learners::gradient_boosting::GradientBoosting { dml_compute::learners::gradient_boosting::GradientBoosting }
fn f620() where dml_compute::learners::gradient_boosting::GradientBoosting: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f621() where dml_compute::learners::gradient_boosting::Growth: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f622(x: dml_compute::learners::gradient_boosting::Part) {
    type E = dml_compute::learners::gradient_boosting::Part;
    let _: [dml_compute::learners::gradient_boosting::Part; _] = [E::Growth(v::<dml_compute::learners::gradient_boosting::Growth>()), E::Seen(v()), E::Shortlisted(v(), v())];
    match x { E::Growth { .. } | E::Seen { .. } | E::Shortlisted { .. } => {} }
}
fn f623() where dml_compute::learners::gradient_boosting::Part: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f624() where dml_compute::learners::gradient_boosting::State: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f625() -> dml_compute::learners::gram::Affine { dml_compute::learners::gram::Affine { intercept: v::<f64>(), weights: v::<Vec<f64>>() } }
fn f626(a: Vec<Vec<f64>>) { let _: dml_compute::learners::gram::Affine = dml_compute::learners::gram::Affine::from_outputs(a); }
fn f627() where dml_compute::learners::gram::Affine: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f628<This: dml_compute::learners::gram::LeastSquares>(a: &This) { let _: dml_compute::Kind = <This as dml_compute::learners::gram::LeastSquares>::kind(a); }
fn f629<This: dml_compute::learners::gram::LeastSquares>(a: &This, b: &dml_compute::learners::gram::Moments, c: &dml_core::Params) { let _: Result<dml_compute::learners::gram::Affine, dml_compute::WorkError> = <This as dml_compute::learners::gram::LeastSquares>::solve(a, b, c); }
fn f630(_: &dyn dml_compute::learners::gram::LeastSquares) {}
struct RequiredLeastSquares;
impl dml_compute::learners::gram::LeastSquares for RequiredLeastSquares {
    fn kind(&self) -> dml_compute::Kind { v() }
    fn solve(&self, _: &dml_compute::learners::gram::Moments, _: &dml_core::Params) -> Result<dml_compute::learners::gram::Affine, dml_compute::WorkError> { v() }
}
const _: usize = dml_compute::learners::gram::MAX_WIDTH;

fn f631(a: usize, b: usize) { let _: dml_compute::learners::gram::Moments = dml_compute::learners::gram::Moments::new(a, b); }
fn f632(a: &dml_compute::Block, b: usize, c: dml_compute::learners::gram::Targets<'_>) { let _: dml_compute::learners::gram::Moments = dml_compute::learners::gram::Moments::of(a, b, c); }
fn f633(a: &mut dml_compute::learners::gram::Moments, b: &dml_compute::learners::gram::Moments) { dml_compute::learners::gram::Moments::merge(a, b); }
fn f634(a: &[dml_compute::learners::gram::Moments], b: usize, c: dml_compute::learners::gram::Targets<'_>) { let _: Result<dml_compute::learners::gram::Moments, dml_compute::WorkError> = dml_compute::learners::gram::Moments::sum(a, b, c); }
fn f635(a: &dml_compute::learners::gram::Moments, b: f64) { let _: Result<Vec<dml_compute::learners::gram::Affine>, dml_compute::WorkError> = dml_compute::learners::gram::Moments::solve_all(a, b); }
fn f636(a: &dml_compute::learners::gram::Moments, b: f64) { let _: Result<dml_compute::learners::gram::Affine, dml_compute::WorkError> = dml_compute::learners::gram::Moments::solve(a, b); }
fn f637(a: &dml_compute::learners::gram::Moments, b: f64, c: f64, d: f64, e: i64) { let _: Result<dml_compute::learners::gram::Affine, dml_compute::WorkError> = dml_compute::learners::gram::Moments::shrink(a, b, c, d, e); }
fn f638(a: &dml_compute::learners::gram::Moments) { let _: Vec<usize> = dml_compute::learners::gram::Moments::independent(a); }
fn f639() where dml_compute::learners::gram::Moments: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f640<'a>(x: dml_compute::learners::gram::Targets<'a>) {
    type E<'a> = dml_compute::learners::gram::Targets<'a>;
    let _: [dml_compute::learners::gram::Targets<'a>; _] = [E::Number, E::Classes(v::<&'a [f64]>())];
    match x { E::Number { .. } | E::Classes { .. } => {} }
}
fn f641<'a>() { fn is<'a, X: Debug>() {} is::<dml_compute::learners::gram::Targets<'a>>(); }
fn f642<'a>() { fn is<'a, X: Clone>() {} is::<dml_compute::learners::gram::Targets<'a>>(); }
fn f643<'a>() { fn is<'a, X: Copy>() {} is::<dml_compute::learners::gram::Targets<'a>>(); }
fn f644(a: &'static str, b: &'static str, c: Vec<dml_compute::Param>) { let _: dml_compute::Kind = dml_compute::learners::gram::kind(a, b, c); }
fn f645(a: &dml_compute::Shape) { let _: dml_core::Plan = dml_compute::learners::gram::plan(a); }
fn f646(a: &dml_compute::Fit<'_>, b: u32, c: dml_compute::learners::gram::Targets<'_>) { let _: Result<dml_compute::learners::gram::Moments, dml_compute::WorkError> = dml_compute::learners::gram::unit(a, b, c); }

fn f647() -> dml_compute::learners::knn_classifier::KnnClassifier { dml_compute::learners::knn_classifier::KnnClassifier }
fn f648() where dml_compute::learners::knn_classifier::KnnClassifier: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f649() -> dml_compute::learners::knn_classifier::Voters { dml_compute::learners::knn_classifier::Voters { classes: v::<usize>(), rows: v::<dml_compute::learners::neighbors::Neighbors>() } }
fn f650() where dml_compute::learners::knn_classifier::Voters: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f651() -> dml_compute::learners::knn_regressor::KnnRegressor { dml_compute::learners::knn_regressor::KnnRegressor }
fn f652() where dml_compute::learners::knn_regressor::KnnRegressor: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}

fn f653() -> dml_compute::learners::lasso::Lasso { dml_compute::learners::lasso::Lasso }
fn f654() where dml_compute::learners::lasso::Lasso: Copy + Debug + Default + Send + Sync + dml_compute::learners::gram::LeastSquares {}

fn f655() -> dml_compute::learners::linear::Linear { dml_compute::learners::linear::Linear }
fn f656() where dml_compute::learners::linear::Linear: Copy + Debug + Default + Send + Sync + dml_compute::learners::gram::LeastSquares {}
const _: dml_compute::learners::descent::Descent<dml_compute::learners::softmax::Softmax> = dml_compute::learners::linear_svm::LINEAR_SVM;
const _: dml_compute::learners::descent::Descent<dml_compute::learners::gram::Affine> = dml_compute::learners::linear_svr::LINEAR_SVR;

fn f657() -> dml_compute::learners::linfa_linear::LinfaLinear { dml_compute::learners::linfa_linear::LinfaLinear }
fn f658() where dml_compute::learners::linfa_linear::LinfaLinear: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}
const _: dml_compute::learners::descent::Descent<dml_compute::learners::softmax::Softmax> = dml_compute::learners::logistic::LOGISTIC;

fn f659() -> dml_compute::learners::multinomial_nb::Chances { dml_compute::learners::multinomial_nb::Chances(v::<dml_compute::learners::softmax::Softmax>()) }
fn f660() where dml_compute::learners::multinomial_nb::Chances: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f661() -> dml_compute::learners::multinomial_nb::MultinomialNb { dml_compute::learners::multinomial_nb::MultinomialNb }
fn f662() where dml_compute::learners::multinomial_nb::MultinomialNb: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}
const _: usize = dml_compute::learners::neighbors::MAX_CELLS;

fn f663() -> dml_compute::learners::neighbors::Neighbors { dml_compute::learners::neighbors::Neighbors { neighbors: v::<u32>(), by_distance: v::<bool>(), width: v::<usize>(), x: v::<Vec<f64>>(), y: v::<Vec<f64>>() } }
fn f664<T: Send>(a: &dml_compute::learners::neighbors::Neighbors, b: &ndarray::Array2<f64>, c: impl Fn(&[(f64, f64)]) -> T + Sync) { let _: Vec<T> = dml_compute::learners::neighbors::Neighbors::ask::<T>(a, b, c); }
fn f665(a: &dml_compute::learners::neighbors::Neighbors, b: &mut dml_compute::onnx::Graph, c: dml_compute::onnx::Value) { let _: (dml_compute::onnx::Value, dml_compute::onnx::Value) = dml_compute::learners::neighbors::Neighbors::onnx(a, b, c); }
fn f666() where dml_compute::learners::neighbors::Neighbors: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}
fn f667(a: Vec<dml_compute::learners::neighbors::Neighbors>) { let _: Result<dml_compute::learners::neighbors::Neighbors, dml_compute::WorkError> = dml_compute::learners::neighbors::fold(a); }
fn f668() { let _: Vec<dml_compute::Param> = dml_compute::learners::neighbors::params(); }
fn f669(a: &dml_compute::Shape) { let _: dml_core::Plan = dml_compute::learners::neighbors::plan(a); }
fn f670(a: &dml_compute::Fit<'_>, b: u32) { let _: Result<dml_compute::learners::neighbors::Neighbors, dml_compute::WorkError> = dml_compute::learners::neighbors::unit(a, b); }
fn f671(x: &dml_compute::learners::panel::Column) { let _: &[f64; 64] = x; }

fn f672(a: usize) { let _: dml_compute::learners::panel::Panel = dml_compute::learners::panel::Panel::new(a); }
fn f673(a: &mut dml_compute::learners::panel::Panel, b: usize, c: impl Fn(usize, &mut [f64])) { dml_compute::learners::panel::Panel::fill(a, b, c); }
fn f674(a: &mut dml_compute::learners::panel::Panel, b: &dml_compute::learners::panel::Panel, c: &dml_compute::learners::panel::Column) { dml_compute::learners::panel::Panel::fill_weighted(a, b, c); }
fn f675(a: &dml_compute::learners::panel::Panel, b: &[f64], c: &mut dml_compute::learners::panel::Column) { dml_compute::learners::panel::Panel::weighted_sums(a, b, c); }
fn f676(a: &dml_compute::learners::panel::Panel, b: &dml_compute::learners::panel::Column, c: &mut [f64]) { dml_compute::learners::panel::Panel::add_weighted(a, b, c); }
fn f677(a: &dml_compute::learners::panel::Panel, b: &dml_compute::learners::panel::Panel, c: usize, d: &mut dml_compute::learners::symmetric::Symmetric) { dml_compute::learners::panel::Panel::add_products(a, b, c, d); }
fn f678() where dml_compute::learners::panel::Panel: Clone + Debug + Send + Sync {}
const _: usize = dml_compute::learners::panel::ROWS;
const _: dml_compute::learners::trees::Forest = dml_compute::learners::random_forest::RANDOM_FOREST;

fn f679() -> dml_compute::learners::ridge::Ridge { dml_compute::learners::ridge::Ridge }
fn f680() where dml_compute::learners::ridge::Ridge: Copy + Debug + Default + Send + Sync + dml_compute::learners::gram::LeastSquares {}

fn f681() -> dml_compute::learners::ridge_classifier::RidgeClassifier { dml_compute::learners::ridge_classifier::RidgeClassifier }
fn f682() where dml_compute::learners::ridge_classifier::RidgeClassifier: Copy + Debug + Default + Send + Sync + dml_compute::Learner {}
const _: dml_compute::learners::walk::Stepwise<dml_compute::learners::softmax::Softmax> = dml_compute::learners::sgd_classifier::SGD_CLASSIFIER;
const _: dml_compute::learners::walk::Stepwise<dml_compute::learners::gram::Affine> = dml_compute::learners::sgd_regressor::SGD_REGRESSOR;

fn f683() -> dml_compute::learners::softmax::Softmax { dml_compute::learners::softmax::Softmax { classes: v::<usize>(), outputs: v::<Vec<Vec<f64>>>() } }
fn f684(a: Vec<Vec<f64>>) { let _: dml_compute::learners::softmax::Softmax = dml_compute::learners::softmax::Softmax::from_classes(a); }
fn f685() where dml_compute::learners::softmax::Softmax: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}
fn f686(a: usize) { let _: usize = dml_compute::learners::softmax::outputs(a); }
fn f687(a: &mut [f64]) { let _: f64 = dml_compute::learners::softmax::softmax(a); }

fn f688(a: usize) { let _: dml_compute::learners::symmetric::Symmetric = dml_compute::learners::symmetric::Symmetric::zero(a); }
fn f689(a: &dml_compute::learners::symmetric::Symmetric) { let _: usize = dml_compute::learners::symmetric::Symmetric::order(a); }
fn f690(a: &dml_compute::learners::symmetric::Symmetric, b: &dml_compute::learners::symmetric::Symmetric) { let _: bool = dml_compute::learners::symmetric::Symmetric::is_like(a, b); }
fn f691(a: &dml_compute::learners::symmetric::Symmetric) { let _: bool = dml_compute::learners::symmetric::Symmetric::is_finite(a); }
fn f692(a: &dml_compute::learners::symmetric::Symmetric, b: usize, c: usize) { let _: f64 = dml_compute::learners::symmetric::Symmetric::at(a, b, c); }
fn f693(a: &mut dml_compute::learners::symmetric::Symmetric, b: usize, c: usize) { let _: &mut f64 = dml_compute::learners::symmetric::Symmetric::at_mut(a, b, c); }
fn f694(a: &mut dml_compute::learners::symmetric::Symmetric, b: &dml_compute::learners::symmetric::Symmetric) { dml_compute::learners::symmetric::Symmetric::add(a, b); }
fn f695(a: &mut dml_compute::learners::symmetric::Symmetric, b: &[f64], c: f64) { dml_compute::learners::symmetric::Symmetric::add_square(a, b, c); }
fn f696(a: &dml_compute::learners::symmetric::Symmetric, b: &[f64]) { let _: Vec<f64> = dml_compute::learners::symmetric::Symmetric::times(a, b); }
fn f697(a: &dml_compute::learners::symmetric::Symmetric, b: &[f64]) { let _: Option<Vec<f64>> = dml_compute::learners::symmetric::Symmetric::solve(a, b); }
fn f698(a: &dml_compute::learners::symmetric::Symmetric, b: &[Vec<f64>]) { let _: Option<Vec<Vec<f64>>> = dml_compute::learners::symmetric::Symmetric::solve_all(a, b); }
fn f699(a: &dml_compute::learners::symmetric::Symmetric, b: usize) { let _: Vec<usize> = dml_compute::learners::symmetric::Symmetric::independent(a, b); }
fn f700() where dml_compute::learners::symmetric::Symmetric: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
fn f701(a: &[f64], b: &[f64]) { let _: f64 = dml_compute::learners::symmetric::dot(a, b); }

fn f702(a: &ndarray::Array2<f64>, b: usize) { let _: dml_compute::learners::trees::Bins = dml_compute::learners::trees::Bins::of(a, b); }
fn f703(a: &dml_compute::learners::trees::Bins) { let _: usize = dml_compute::learners::trees::Bins::width(a); }
fn f704() { fn is<X: From<dml_compute::learners::trees::Bins>>() {} is::<Vec<Vec<f64>>>(); }
fn f705() where dml_compute::learners::trees::Bins: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + TryFrom<Vec<Vec<f64>>> {}

fn f706(a: &dml_compute::learners::trees::Ensemble) { let _: &[dml_compute::learners::trees::Tree] = dml_compute::learners::trees::Ensemble::trees(a); }
fn f707(a: &dml_compute::learners::trees::Ensemble) { let _: dml_compute::learners::trees::ensemble::Link = dml_compute::learners::trees::Ensemble::link(a); }
fn f708(a: &dml_compute::learners::trees::Ensemble) { let _: &[f64] = dml_compute::learners::trees::Ensemble::base(a); }
fn f709(a: &dml_compute::learners::trees::Ensemble) { let _: usize = dml_compute::learners::trees::Ensemble::width(a); }
fn f710(a: &dml_compute::learners::trees::Ensemble, b: &ndarray::Array2<f64>) { let _: ndarray::Array2<f64> = dml_compute::learners::trees::Ensemble::sums(a, b); }
fn f711() where dml_compute::learners::trees::Ensemble: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + dml_compute::Predict {}

fn f712() where dml_compute::learners::trees::Forest: Copy + Debug + Send + Sync + dml_compute::Learner {}

fn f713(x: dml_compute::learners::trees::Node) {
    type E = dml_compute::learners::trees::Node;
    let _: [dml_compute::learners::trees::Node; _] = [E::Split { feature: v::<u32>(), threshold: v::<f64>(), missing_left: v::<bool>(), right: v::<u32>() }, E::Leaf { at: v::<u32>() }];
    match x { E::Split { .. } | E::Leaf { .. } => {} }
}
fn f714() where dml_compute::learners::trees::Node: Copy + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f715(a: &dml_compute::learners::trees::Tree) { let _: &[dml_compute::learners::trees::Node] = dml_compute::learners::trees::Tree::nodes(a); }
fn f716(a: &dml_compute::learners::trees::Tree) { let _: &[f64] = dml_compute::learners::trees::Tree::values(a); }
fn f717(a: &dml_compute::learners::trees::Tree) { let _: usize = dml_compute::learners::trees::Tree::outputs(a); }
fn f718(a: &dml_compute::learners::trees::Tree) { let _: &BTreeMap<u32, f64> = dml_compute::learners::trees::Tree::gains(a); }
fn f719(a: &dml_compute::learners::trees::Tree, b: &[f64]) { let _: &[f64] = dml_compute::learners::trees::Tree::leaf(a, b); }
fn f720() where dml_compute::learners::trees::Tree: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_compute::learners::trees::bins::MAX_BINS;

fn f721(x: dml_compute::learners::trees::ensemble::Link) {
    type E = dml_compute::learners::trees::ensemble::Link;
    let _: [dml_compute::learners::trees::ensemble::Link; _] = [E::Identity, E::Mean, E::Shares, E::Logistic, E::Softmax];
    match x { E::Identity { .. } | E::Mean { .. } | E::Shares { .. } | E::Logistic { .. } | E::Softmax { .. } => {} }
}
fn f722() where dml_compute::learners::trees::ensemble::Link: Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f723<This: dml_compute::learners::walk::RowLoss>(a: &This, b: usize, c: f64, d: f64) { let _: (f64, f64) = <This as dml_compute::learners::walk::RowLoss>::at(a, b, c, d); }
fn f724<This: dml_compute::learners::walk::RowLoss>(a: &This, b: u64) { let _: f64 = <This as dml_compute::learners::walk::RowLoss>::rate(a, b); }
fn f725(_: &dyn dml_compute::learners::walk::RowLoss) {}
struct RequiredRowLoss;
impl dml_compute::learners::walk::RowLoss for RequiredRowLoss {
    fn at(&self, _: usize, _: f64, _: f64) -> (f64, f64) { v() }
    fn rate(&self, _: u64) -> f64 { v() }
}

fn f726<M: Debug>() { fn is<M, X: Debug>() {} is::<M, dml_compute::learners::walk::Stepwise<M>>(); }
fn f727<M: Clone>() { fn is<M, X: Clone>() {} is::<M, dml_compute::learners::walk::Stepwise<M>>(); }
fn f728<M: Copy>() { fn is<M, X: Copy>() {} is::<M, dml_compute::learners::walk::Stepwise<M>>(); }
fn f729<M: dml_compute::Predict + Serialize + serde::de::DeserializeOwned>() { fn is<M, X: dml_compute::Learner>() {} is::<M, dml_compute::learners::walk::Stepwise<M>>(); }

fn f730() where dml_compute::learners::walk::Walk: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
fn f731() { let _: Vec<dml_compute::Param> = dml_compute::learners::walk::params(); }

fn f732(a: usize) { let _: dml_compute::metrics::ClassTally = dml_compute::metrics::ClassTally::new(a); }
fn f733() where dml_compute::metrics::ClassTally: Clone + Debug + DeserializeOwned + Eq + Send + Serialize + Sync {}

fn f734() -> dml_compute::metrics::Confusion { dml_compute::metrics::Confusion { labels: v::<Vec<String>>(), matrix: v::<Vec<Vec<u64>>>() } }
fn f735() where dml_compute::metrics::Confusion: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f736() -> dml_compute::metrics::Curves { dml_compute::metrics::Curves { roc: v::<Vec<dml_compute::metrics::RocCurve>>(), predicted: v::<Vec<[f64; 2]>>(), learning: v::<Option<dml_compute::metrics::LearningCurve>>() } }
fn f737() where dml_compute::metrics::Curves: Clone + Debug + Default + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f738() -> dml_compute::metrics::LearningCurve { dml_compute::metrics::LearningCurve { metric: v::<String>(), points: v::<Vec<dml_compute::metrics::LearningPoint>>() } }
fn f739() where dml_compute::metrics::LearningCurve: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f740() -> dml_compute::metrics::LearningPoint { dml_compute::metrics::LearningPoint { steps: v::<u32>(), train: v::<f64>(), test: v::<f64>() } }
fn f741() where dml_compute::metrics::LearningPoint: Copy + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_compute::metrics::MAX_CONFUSION;

fn f742() -> dml_compute::metrics::Metrics { dml_compute::metrics::Metrics { rows: v::<u64>(), values: v::<BTreeMap<String, f64>>(), interval: v::<BTreeMap<String, [f64; 2]>>(), confusion: v::<Option<Vec<Vec<u64>>>>() } }
fn f743(a: &dml_compute::metrics::Metrics, b: &str) { let _: Option<f64> = dml_compute::metrics::Metrics::get(a, b); }
fn f744(a: &[dml_compute::metrics::Metrics], b: &[String]) { let _: dml_compute::metrics::Report = dml_compute::metrics::Metrics::summarise(a, b); }
fn f745() where dml_compute::metrics::Metrics: Clone + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f746() where dml_compute::metrics::NumberTally: Clone + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f747() -> dml_compute::metrics::Permutation { dml_compute::metrics::Permutation { metric: v::<String>(), rows: v::<u64>(), worse: v::<BTreeMap<String, f64>>() } }
fn f748() where dml_compute::metrics::Permutation: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f749() where dml_compute::metrics::PermutedTally: Clone + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f750() -> dml_compute::metrics::Report { dml_compute::metrics::Report { rows: v::<u64>(), values: v::<BTreeMap<String, f64>>(), interval: v::<BTreeMap<String, [f64; 2]>>(), confusion: v::<Option<dml_compute::metrics::Confusion>>(), std: v::<Option<BTreeMap<String, f64>>>() } }
fn f751(a: &dml_compute::metrics::Report, b: &str) { let _: Option<f64> = dml_compute::metrics::Report::get(a, b); }
fn f752(a: &dml_compute::metrics::Report) { let _: Option<dml_core::Task> = dml_compute::metrics::Report::task(a); }
fn f753() where dml_compute::metrics::Report: Clone + Debug + Default + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f754() -> dml_compute::metrics::RocCurve { dml_compute::metrics::RocCurve { class: v::<String>(), auc: v::<f64>(), points: v::<Vec<[f64; 2]>>() } }
fn f755() where dml_compute::metrics::RocCurve: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}

fn f756() where dml_compute::metrics::Sample: Clone + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f757(x: dml_compute::metrics::Tally) {
    type E = dml_compute::metrics::Tally;
    let _: [dml_compute::metrics::Tally; _] = [E::Classification(v::<dml_compute::metrics::ClassTally>()), E::Regression(v::<dml_compute::metrics::NumberTally>())];
    match x { E::Classification { .. } | E::Regression { .. } => {} }
}
fn f758(a: dml_core::Task, b: usize) { let _: dml_compute::metrics::Tally = dml_compute::metrics::Tally::new(a, b); }
fn f759(a: &mut dml_compute::metrics::Tally, b: &dml_compute::Scores, c: ndarray::ArrayView1<'_, f64>) { dml_compute::metrics::Tally::record(a, b, c); }
fn f760(a: &mut dml_compute::metrics::Tally, b: dml_compute::metrics::Tally) { dml_compute::metrics::Tally::add(a, b); }
fn f761(a: &dml_compute::metrics::Tally) { let _: dml_compute::metrics::Metrics = dml_compute::metrics::Tally::metrics(a); }
fn f762() where dml_compute::metrics::Tally: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
fn f763(a: &str, b: f64, c: f64) { let _: std::cmp::Ordering = dml_compute::metrics::compare(a, b, c); }
fn f764(a: dml_core::Task) { let _: &'static str = dml_compute::metrics::primary(a); }
fn f765(a: &str, b: impl Fn(&str) -> Option<f64>, c: impl Fn(&str) -> Option<f64>) { let _: std::cmp::Ordering = dml_compute::metrics::rank(a, b, c); }
fn f766(a: dml_core::Task, b: usize) { let _: &'static [&'static str] = dml_compute::metrics::ranking(a, b); }
fn f767(a: &str) { let _: Option<&'static str> = dml_compute::metrics::second(a); }
fn f768(a: dml_core::Task) { let _: &'static [(&'static str, &'static str)] = dml_compute::metrics::shown(a); }
const _: &str = dml_compute::model::OTHER;

fn f769(x: dml_compute::model::PredictError) {
    type E = dml_compute::model::PredictError;
    let _: [dml_compute::model::PredictError; _] = [E::Table(v::<dml_compute::table::TableError>()), E::Model(v::<dml_compute::WorkError>())];
}
fn f770() where dml_compute::model::PredictError: Debug + Display + From<dml_compute::WorkError> + From<dml_compute::table::TableError> + Send + Sync + std::error::Error {}

fn f771<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>, b: impl IntoIterator<Item = Result<arrow_array::RecordBatch, dml_compute::model::PredictError>>) { let _: Result<dml_compute::metrics::Report, dml_compute::model::PredictError> = <dml_compute::model::Predictor<M>>::judge(a, b); }
fn f772<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: M, b: &dml_compute::Registry) { let _: Result<dml_compute::model::Predictor<M>, dml_compute::WorkError> = <dml_compute::model::Predictor<M>>::new(a, b); }
fn f773<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>) { let _: &dml_compute::Model = <dml_compute::model::Predictor<M>>::model(a); }
fn f774<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>) { let _: &[(String, dml_core::ColumnType)] = <dml_compute::model::Predictor<M>>::inputs(a); }
fn f775<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>, b: &arrow_array::RecordBatch) { let _: Result<arrow_array::RecordBatch, dml_compute::model::PredictError> = <dml_compute::model::Predictor<M>>::predict(a, b); }
fn f776<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>, b: &arrow_array::RecordBatch) { let _: Result<dml_compute::Scores, dml_compute::model::PredictError> = <dml_compute::model::Predictor<M>>::scores(a, b); }
fn f777<M: std::ops::Deref<Target = dml_compute::Model> + Sync>(a: &dml_compute::model::Predictor<M>) { let _: Option<BTreeMap<String, f64>> = <dml_compute::model::Predictor<M>>::importance(a); }

fn f778<'a>(x: dml_compute::onnx::Attribute<'a>) {
    type E<'a> = dml_compute::onnx::Attribute<'a>;
    let _: [dml_compute::onnx::Attribute<'a>; _] = [E::Int(v::<i64>()), E::Ints(v::<&'a [i64]>()), E::Text(v::<&'a str>()), E::Texts(v::<&'a [&'a str]>()), E::Doubles(v::<&'a [f64]>()), E::Bytes(v::<&'a [u8]>())];
    match x { E::Int { .. } | E::Ints { .. } | E::Text { .. } | E::Texts { .. } | E::Doubles { .. } | E::Bytes { .. } => {} }
}
fn f779<'a>() { fn is<'a, X: Debug>() {} is::<dml_compute::onnx::Attribute<'a>>(); }
fn f780<'a>() { fn is<'a, X: Clone>() {} is::<dml_compute::onnx::Attribute<'a>>(); }
fn f781<'a>() { fn is<'a, X: Copy>() {} is::<dml_compute::onnx::Attribute<'a>>(); }

fn f782(a: &mut dml_compute::onnx::Graph, b: &[usize], c: &[f64]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::doubles(a, b, c); }
fn f783(a: &mut dml_compute::onnx::Graph, b: &[usize], c: &[i64]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::integers(a, b, c); }
fn f784(a: &mut dml_compute::onnx::Graph, b: &[String]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::texts(a, b); }
fn f785(a: &mut dml_compute::onnx::Graph, b: &str, c: &[dml_compute::onnx::Value], d: &[(&str, dml_compute::onnx::Attribute<'_>)]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::node(a, b, c, d); }
fn f786(a: &mut dml_compute::onnx::Graph, b: &str, c: &[dml_compute::onnx::Value], d: &[(&str, dml_compute::onnx::Attribute<'_>)]) { let _: (dml_compute::onnx::Value, dml_compute::onnx::Value) = dml_compute::onnx::Graph::pair(a, b, c, d); }
fn f787(a: &mut dml_compute::onnx::Graph, b: &str, c: &[dml_compute::onnx::Value], d: &[(&str, dml_compute::onnx::Attribute<'_>)]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::ml_node(a, b, c, d); }
fn f788(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: &[f64], d: usize, e: usize, f: usize) { let _: (dml_compute::onnx::Value, dml_compute::onnx::Value) = dml_compute::onnx::Graph::nearest(a, b, c, d, e, f); }
fn f789(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: usize, d: bool) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::shares(a, b, c, d); }
fn f790(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: dml_compute::onnx::Value, d: &[f64]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::mean_of(a, b, c, d); }
fn f791(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: dml_compute::onnx::Value, d: &[i64], e: usize) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::votes(a, b, c, d, e); }
fn f792(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: &[&[f64]], d: &[f64]) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::affine(a, b, c, d); }
fn f793(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: &[f64], d: f64) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::tame(a, b, c, d); }
fn f794(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::softmax(a, b); }
fn f795(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::logistic(a, b); }
fn f796(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: &[&[f64]], d: &[&[f64]], e: &[f64], f: f64) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::gaussian(a, b, c, d, e, f); }
fn f797(a: &mut dml_compute::onnx::Graph, b: dml_compute::onnx::Value, c: i64) { let _: dml_compute::onnx::Value = dml_compute::onnx::Graph::sum(a, b, c); }
fn f798(a: &mut dml_compute::onnx::Graph, b: &dml_compute::learners::trees::Ensemble, c: dml_compute::onnx::Value) { let _: Option<dml_compute::onnx::Value> = dml_compute::onnx::Graph::ensemble(a, b, c); }
fn f799() where dml_compute::onnx::Graph: Debug + Default + Send + Sync {}

fn f800(x: dml_compute::onnx::OnnxError) {
    type E = dml_compute::onnx::OnnxError;
    let _: [dml_compute::onnx::OnnxError; _] = [E::Kind { kind: v::<String>(), known: v::<String>() }, E::Size(v::<usize>()), E::Model(v::<dml_compute::WorkError>())];
}
fn f801() where dml_compute::onnx::OnnxError: Debug + Display + From<dml_compute::WorkError> + Send + Sync + std::error::Error {}

fn f802(x: dml_compute::onnx::Type) {
    type E = dml_compute::onnx::Type;
    let _: [dml_compute::onnx::Type; _] = [E::Byte, E::Integer, E::Text, E::Double];
    match x { E::Byte { .. } | E::Integer { .. } | E::Text { .. } | E::Double { .. } => {} }
}
fn f803() where dml_compute::onnx::Type: Copy + Debug + Eq + Send + Sync {}

fn f804() where dml_compute::onnx::Value: Copy + Debug + Eq + Send + Sync {}

fn f805(x: dml_compute::pipeline::Code) {
    type E = dml_compute::pipeline::Code;
    let _: [dml_compute::pipeline::Code; _] = [E::Ignored { reason: v::<String>() }, E::Standard { mean: v::<f64>(), std: v::<f64>() }, E::Number, E::OneHot { categories: v::<Vec<String>>(), other: v::<bool>(), blank: v::<bool>() }, E::Places { categories: v::<Vec<String>>(), places: v::<Vec<u32>>(), other: v::<Option<u32>>() }];
    match x { E::Ignored { .. } | E::Standard { .. } | E::Number { .. } | E::OneHot { .. } | E::Places { .. } => {} }
}
fn f806(a: &dml_compute::pipeline::Code) { let _: usize = dml_compute::pipeline::Code::width(a); }
fn f807() where dml_compute::pipeline::Code: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f808() -> dml_compute::pipeline::Encoded { dml_compute::pipeline::Encoded { name: v::<String>(), r#type: v::<dml_core::ColumnType>(), code: v::<dml_compute::pipeline::Code>() } }
fn f809() where dml_compute::pipeline::Encoded: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_compute::pipeline::MAX_CODES;
const _: usize = dml_compute::pipeline::MAX_ONE_HOT;
const _: usize = dml_compute::pipeline::MIN_IDENTIFIERS;

fn f810(a: &dml_compute::prepare::Profile, b: dml_compute::Encoding) { let _: Result<dml_compute::pipeline::Pipeline, dml_compute::WorkError> = dml_compute::pipeline::Pipeline::new(a, b); }
fn f811(a: &dml_compute::pipeline::Pipeline) { let _: &[dml_compute::pipeline::Encoded] = dml_compute::pipeline::Pipeline::columns(a); }
fn f812(a: &dml_compute::pipeline::Pipeline) { let _: usize = dml_compute::pipeline::Pipeline::width(a); }
fn f813(a: &dml_compute::pipeline::Pipeline) { let _: Vec<String> = dml_compute::pipeline::Pipeline::names(a); }
fn f814(a: &dml_compute::pipeline::Pipeline, b: usize) { let _: usize = dml_compute::pipeline::Pipeline::source(a, b); }
fn f815(a: &dml_compute::pipeline::Pipeline) { let _: _ = dml_compute::pipeline::Pipeline::ignored(a); }
fn f816(a: &dml_compute::pipeline::Pipeline, b: &arrow_array::RecordBatch) { let _: Result<ndarray::Array2<f64>, dml_compute::WorkError> = dml_compute::pipeline::Pipeline::encode(a, b); }
fn f817() where dml_compute::pipeline::Pipeline: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_compute::plot::CURVES;
const _: usize = dml_compute::plot::LABELS;
fn f818(a: &str, b: &dml_compute::metrics::Report, c: &dml_compute::metrics::Curves) { let _: Option<String> = dml_compute::plot::draw(a, b, c); }
fn f819(a: &str, b: &str, c: &[dml_compute::search::Trial], d: &BTreeMap<String, f64>) { let _: Option<String> = dml_compute::plot::draw_study(a, b, c, d); }

fn f820() -> dml_compute::prepare::Feature { dml_compute::prepare::Feature { name: v::<String>(), r#type: v::<dml_core::ColumnType>(), blank: v::<dml_compute::prepare::Targets>(), values: v::<dml_compute::prepare::FeatureValues>() } }
fn f821() where dml_compute::prepare::Feature: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f822(x: dml_compute::prepare::FeatureValues) {
    type E = dml_compute::prepare::FeatureValues;
    let _: [dml_compute::prepare::FeatureValues; _] = [E::Numbers(v::<dml_compute::prepare::Moments>()), E::Categories(v::<BTreeMap<String, dml_compute::prepare::Targets>>()), E::FreeText];
    match x { E::Numbers { .. } | E::Categories { .. } | E::FreeText { .. } => {} }
}
fn f823() where dml_compute::prepare::FeatureValues: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}
const _: usize = dml_compute::prepare::MAX_CATEGORY_BYTES;
const _: usize = dml_compute::prepare::MAX_CLASSES;

fn f824() -> dml_compute::prepare::Moments { dml_compute::prepare::Moments { count: v::<u64>(), mean: v::<f64>(), m2: v::<f64>(), min: v::<f64>(), max: v::<f64>() } }
fn f825(a: &[f64]) { let _: dml_compute::prepare::Moments = dml_compute::prepare::Moments::of(a); }
fn f826(a: &mut dml_compute::prepare::Moments, b: &dml_compute::prepare::Moments) { dml_compute::prepare::Moments::merge(a, b); }
fn f827(a: &dml_compute::prepare::Moments) { let _: f64 = dml_compute::prepare::Moments::std(a); }
fn f828(a: &dml_compute::prepare::Moments) { let _: bool = dml_compute::prepare::Moments::is_finite(a); }
fn f829() where dml_compute::prepare::Moments: Copy + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f830(x: &dml_compute::prepare::Profile) { let _: dml_core::Task = of(&x.task); let _: String = of(&x.target); let _: dml_core::ColumnType = of(&x.target_type); let _: dml_compute::prepare::Targets = of(&x.targets); let _: Vec<dml_compute::prepare::Feature> = of(&x.features); }
fn f831(a: &dml_core::Dataset, b: &dml_core::job::Problem, c: &dml_core::Split, d: u64) { let _: Result<dml_compute::prepare::Profile, dml_compute::WorkError> = dml_compute::prepare::Profile::new(a, b, c, d); }
fn f832(a: &mut dml_compute::prepare::Profile, b: &arrow_array::RecordBatch, c: u64, d: impl Fn(usize) -> bool) { let _: Result<(), dml_compute::WorkError> = dml_compute::prepare::Profile::add(a, b, c, d); }
fn f833(a: &mut dml_compute::prepare::Profile, b: dml_compute::prepare::Profile) { let _: Result<(), dml_compute::WorkError> = dml_compute::prepare::Profile::merge(a, b); }
fn f834(a: &dml_compute::prepare::Profile) { let _: Result<(), dml_compute::WorkError> = dml_compute::prepare::Profile::check(a); }
fn f835(a: &dml_compute::prepare::Profile) { let _: u64 = dml_compute::prepare::Profile::rows(a); }
fn f836(a: &dml_compute::prepare::Profile) { let _: Vec<String> = dml_compute::prepare::Profile::classes(a); }
fn f837(a: &dml_compute::prepare::Profile) { let _: Vec<u64> = dml_compute::prepare::Profile::class_rows(a); }
fn f838(a: &dml_compute::prepare::Profile) { let _: Vec<u8> = dml_compute::prepare::Profile::to_bytes(a); }
fn f839(a: &[u8]) { let _: Result<dml_compute::prepare::Profile, dml_compute::WorkError> = dml_compute::prepare::Profile::from_bytes(a); }
fn f840() where dml_compute::prepare::Profile: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f841(x: dml_compute::prepare::Targets) {
    type E = dml_compute::prepare::Targets;
    let _: [dml_compute::prepare::Targets; _] = [E::Numbers(v::<dml_compute::prepare::Moments>()), E::Classes(v::<BTreeMap<u32, u64>>())];
    match x { E::Numbers { .. } | E::Classes { .. } => {} }
}
fn f842(a: &dml_compute::prepare::Targets) { let _: u64 = dml_compute::prepare::Targets::rows(a); }
fn f843() where dml_compute::prepare::Targets: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync {}

fn f844<This: dml_compute::registry::AnyLearner>(a: &This) { let _: dml_compute::Kind = <This as dml_compute::registry::AnyLearner>::kind(a); }
fn f845<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_core::Params, c: &dml_compute::Shape) { let _: dml_core::Plan = <This as dml_compute::registry::AnyLearner>::plan(a, b, c); }
fn f846<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_compute::Fit<'_>, c: Option<&[u8]>) { let _: Result<dml_compute::registry::AnyState, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::state(a, b, c); }
fn f847<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_compute::registry::AnyState) { let _: Result<Vec<u8>, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::state_bytes(a, b); }
fn f848<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_compute::Fit<'_>, c: u32, d: u32, e: &dml_compute::registry::AnyState) { let _: Result<Vec<u8>, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::unit(a, b, c, d, e); }
fn f849<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_compute::Fit<'_>, c: u32, d: dml_compute::registry::AnyState, e: &[&[u8]]) { let _: Result<dml_compute::Folded<dml_compute::registry::AnyState, Vec<u8>>, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::fold(a, b, c, d, e); }
fn f850<This: dml_compute::registry::AnyLearner>(a: &This, b: &dml_compute::Fit<'_>, c: dml_compute::registry::AnyState) { let _: Result<Option<Vec<u8>>, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::so_far(a, b, c); }
fn f851<This: dml_compute::registry::AnyLearner>(a: &This) { let _: bool = <This as dml_compute::registry::AnyLearner>::is_gradual(a); }
fn f852<This: dml_compute::registry::AnyLearner>(a: &This, b: &[u8]) { let _: Result<Box<dyn dml_compute::registry::AnyModel>, dml_compute::WorkError> = <This as dml_compute::registry::AnyLearner>::load(a, b); }
fn f853(_: &dyn dml_compute::registry::AnyLearner) {}
struct RequiredAnyLearner;
impl dml_compute::registry::AnyLearner for RequiredAnyLearner {
    fn kind(&self) -> dml_compute::Kind { v() }
    fn plan(&self, _: &dml_core::Params, _: &dml_compute::Shape) -> dml_core::Plan { v() }
    fn state(&self, _: &dml_compute::Fit<'_>, _: Option<&[u8]>) -> Result<dml_compute::registry::AnyState, dml_compute::WorkError> { v() }
    fn state_bytes(&self, _: &dml_compute::registry::AnyState) -> Result<Vec<u8>, dml_compute::WorkError> { v() }
    fn unit(&self, _: &dml_compute::Fit<'_>, _: u32, _: u32, _: &dml_compute::registry::AnyState) -> Result<Vec<u8>, dml_compute::WorkError> { v() }
    fn fold(&self, _: &dml_compute::Fit<'_>, _: u32, _: dml_compute::registry::AnyState, _: &[&[u8]]) -> Result<dml_compute::Folded<dml_compute::registry::AnyState, Vec<u8>>, dml_compute::WorkError> { v() }
    fn so_far(&self, _: &dml_compute::Fit<'_>, _: dml_compute::registry::AnyState) -> Result<Option<Vec<u8>>, dml_compute::WorkError> { v() }
    fn is_gradual(&self) -> bool { v() }
    fn load(&self, _: &[u8]) -> Result<Box<dyn dml_compute::registry::AnyModel>, dml_compute::WorkError> { v() }
}

fn f854<This: dml_compute::registry::AnyModel>(a: &This) { let _: Result<Box<serde_json::value::RawValue>, dml_compute::WorkError> = <This as dml_compute::registry::AnyModel>::json(a); }
fn f855(_: &dyn dml_compute::registry::AnyModel) {}
struct RequiredAnyModel;
impl dml_compute::Predict for RequiredAnyModel { fn predict(&self, _: &ndarray::Array2<f64>) -> dml_compute::Scores { v() } }
impl dml_compute::registry::AnyModel for RequiredAnyModel {
    fn json(&self) -> Result<Box<serde_json::value::RawValue>, dml_compute::WorkError> { v() }
}
fn f856(x: &dml_compute::registry::AnyState) { let _: &Arc<dyn std::any::Any + Send + Sync> = x; }

fn f857(x: dml_compute::registry::KindError) {
    type E = dml_compute::registry::KindError;
    let _: [dml_compute::registry::KindError; _] = [E::Unknown { name: v::<String>(), known: v::<String>(), near: v::<Option<String>>() }, E::Task { kind: v::<&'static str>(), task: v::<&'static str>(), known: v::<String>() }, E::Param(v::<dml_compute::ParamError>()), E::Taken(v::<&'static str>())];
}
fn f858(a: &dml_compute::registry::KindError) { let _: &'static str = dml_compute::registry::KindError::code(a); }
fn f859() where dml_compute::registry::KindError: Clone + Debug + Display + Eq + From<dml_compute::ParamError> + Send + Sync + std::error::Error {}

fn f860() -> dml_compute::search::History { dml_compute::search::History { trials: v::<Vec<dml_compute::search::Trial>>(), states: v::<BTreeMap<u32, Vec<Vec<u8>>>>() } }
fn f861(a: &dml_compute::search::History) { let _: Vec<u8> = dml_compute::search::History::to_bytes(a); }
fn f862(a: &[u8]) { let _: Result<dml_compute::search::History, dml_compute::WorkError> = dml_compute::search::History::from_bytes(a); }
fn f863(a: &mut dml_compute::search::History, b: dml_compute::search::History) { dml_compute::search::History::add(a, b); }
fn f864(a: &dml_compute::search::History, b: &str) { let _: Vec<&dml_compute::search::Trial> = dml_compute::search::History::ranked(a, b); }
fn f865() where dml_compute::search::History: Clone + Debug + Default + PartialEq + Send + Sync {}
const _: u32 = dml_compute::search::STARTUP;

fn f866() -> dml_compute::search::Suggestion { dml_compute::search::Suggestion { number: v::<u32>(), space: v::<u32>(), params: v::<dml_core::Params>() } }
fn f867() where dml_compute::search::Suggestion: Clone + Debug + PartialEq + Send + Sync {}

fn f868() -> dml_compute::search::Trial { dml_compute::search::Trial { number: v::<u32>(), space: v::<u32>(), kind: v::<String>(), params: v::<dml_core::Params>(), score: v::<Option<f64>>(), metrics: v::<BTreeMap<String, f64>>(), rounds: v::<u32>(), of_rounds: v::<u32>(), error: v::<Option<String>>() } }
fn f869(a: &dml_compute::search::Trial, b: dml_core::Digest) { let _: dml_core::Digest = dml_compute::search::Trial::id(a, b); }
fn f870() where dml_compute::search::Trial: Clone + Debug + DeserializeOwned + JsonSchema + PartialEq + Send + Serialize + Sync {}
fn f871(a: &dml_core::StudySpec, b: &[dml_compute::search::Trial]) { let _: BTreeMap<String, f64> = dml_compute::search::importance(a, b); }
fn f872(a: &[dml_core::Space]) { let _: bool = dml_compute::search::is_endless(a); }
fn f873(a: u32, b: u32, c: u32) { let _: u32 = dml_compute::search::rungs(a, b, c); }
fn f874(a: &[dml_core::Space]) { let _: Option<u64> = dml_compute::search::size(a); }
fn f875(a: &dml_core::StudySpec, b: &[dml_compute::search::Trial], c: u32, d: u32) { let _: Vec<dml_compute::search::Suggestion> = dml_compute::search::suggest(a, b, c, d); }
fn f876(a: &str, b: &[&dml_compute::search::Trial]) { let _: arrow_array::RecordBatch = dml_compute::search::table(a, b); }

fn f877<R: std::io::Read>(a: R, b: dml_compute::table::Limits) { let _: Result<dml_compute::table::ArrowTable<R>, dml_compute::table::TableError> = <dml_compute::table::ArrowTable<R>>::new(a, b); }
fn f878<R: std::io::Read>(a: &dml_compute::table::ArrowTable<R>) { let _: &[(String, dml_core::ColumnType)] = <dml_compute::table::ArrowTable<R>>::types(a); }
fn f879<R: std::io::Read>(a: &dml_compute::table::ArrowTable<R>) { let _: Vec<dml_core::Column> = <dml_compute::table::ArrowTable<R>>::columns(a); }
fn f880<R: Debug>() { fn is<R, X: Debug>() {} is::<R, dml_compute::table::ArrowTable<R>>(); }
fn f881<R: std::io::Read>() { fn is<R, X: Iterator>() {} is::<R, dml_compute::table::ArrowTable<R>>(); }
const _: u64 = dml_compute::table::CHUNK_BYTES;
const _: usize = dml_compute::table::CHUNK_CELLS;

fn f882() where dml_compute::table::CsvOfLines: Debug + Iterator + Send + Sync {}

fn f883(a: arrow_schema::SchemaRef) { let _: dml_compute::table::FeatherWriter = dml_compute::table::FeatherWriter::new(a); }
fn f884(a: &mut dml_compute::table::FeatherWriter, b: &arrow_array::RecordBatch) { let _: Vec<u8> = dml_compute::table::FeatherWriter::write(a, b); }
fn f885(a: dml_compute::table::FeatherWriter) { let _: Vec<u8> = dml_compute::table::FeatherWriter::finish(a); }
fn f886() where dml_compute::table::FeatherWriter: Send + Sync {}

fn f887(a: std::fs::File, b: dml_compute::table::Limits) { let _: dml_compute::table::Importer = dml_compute::table::Importer::new(a, b); }
fn f888(a: &mut dml_compute::table::Importer, b: &[u8]) { let _: Result<Vec<arrow_array::RecordBatch>, dml_compute::table::TableError> = dml_compute::table::Importer::push(a, b); }
fn f889(a: dml_compute::table::Importer) { let _: Result<dml_compute::table::Typed, dml_compute::table::TableError> = dml_compute::table::Importer::finish(a); }
fn f890() where dml_compute::table::Importer: Debug + Send + Sync {}

fn f891() -> dml_compute::table::Limits { dml_compute::table::Limits { max_columns: v::<usize>(), max_field_bytes: v::<usize>(), max_record_bytes: v::<usize>(), max_name_bytes: v::<usize>() } }
fn f892() where dml_compute::table::Limits: Clone + Debug + Default + Send + Sync {}

fn f893(a: std::fs::File, b: dml_compute::table::Limits) { let _: dml_compute::table::NdJson = dml_compute::table::NdJson::new(a, b); }
fn f894(a: &mut dml_compute::table::NdJson, b: &[u8]) { let _: Result<(), dml_compute::table::TableError> = dml_compute::table::NdJson::push(a, b); }
fn f895(a: dml_compute::table::NdJson) { let _: Result<dml_compute::table::CsvOfLines, dml_compute::table::TableError> = dml_compute::table::NdJson::finish(a); }
fn f896() where dml_compute::table::NdJson: Debug + Send + Sync {}

fn f897(a: std::fs::File, b: dml_compute::table::Limits) { let _: Result<dml_compute::table::ParquetTable, dml_compute::table::TableError> = dml_compute::table::ParquetTable::new(a, b); }
fn f898(a: &dml_compute::table::ParquetTable) { let _: &[(String, dml_core::ColumnType)] = dml_compute::table::ParquetTable::types(a); }
fn f899(a: &dml_compute::table::ParquetTable) { let _: Vec<dml_core::Column> = dml_compute::table::ParquetTable::columns(a); }
fn f900() where dml_compute::table::ParquetTable: Debug + Iterator + Send {}

fn f901(a: arrow_schema::SchemaRef) { let _: Result<dml_compute::table::ParquetWriter, dml_compute::table::TableError> = dml_compute::table::ParquetWriter::new(a); }
fn f902(a: &mut dml_compute::table::ParquetWriter, b: &arrow_array::RecordBatch) { let _: Result<Vec<u8>, dml_compute::table::TableError> = dml_compute::table::ParquetWriter::write(a, b); }
fn f903(a: dml_compute::table::ParquetWriter) { let _: Result<Vec<u8>, dml_compute::table::TableError> = dml_compute::table::ParquetWriter::finish(a); }
fn f904() where dml_compute::table::ParquetWriter: Debug + Send + Sync {}

fn f905() -> dml_compute::table::Place { dml_compute::table::Place { row: v::<Option<u64>>(), line: v::<Option<u64>>(), column: v::<Option<String>>() } }
fn f906() where dml_compute::table::Place: Clone + Debug + Default + Display + Eq + Send + Sync {}
const _: [u8; 8] = dml_compute::table::STREAM_END;

fn f907(a: &[(String, dml_core::ColumnType)]) { let _: dml_compute::table::Statistics = dml_compute::table::Statistics::new(a); }
fn f908(a: &mut dml_compute::table::Statistics, b: &arrow_array::RecordBatch) { dml_compute::table::Statistics::update(a, b); }
fn f909(a: &dml_compute::table::Statistics) { let _: Vec<dml_core::Column> = dml_compute::table::Statistics::columns(a); }
fn f910() where dml_compute::table::Statistics: Debug + Send + Sync {}

fn f911(x: dml_compute::table::TableError) {
    type E = dml_compute::table::TableError;
    let _: [dml_compute::table::TableError; _] = [E::EmptyFile, E::HeaderOnly { columns: v::<usize>() }, E::BlankName { position: v::<usize>() }, E::DuplicateName { name: v::<String>(), first: v::<usize>(), second: v::<usize>() }, E::NameTooLong { position: v::<usize>(), max: v::<usize>() }, E::TooManyColumns { found: v::<usize>(), max: v::<usize>() }, E::RaggedRow { place: v::<dml_compute::table::Place>(), found: v::<usize>(), expected: v::<usize>() }, E::UnclosedQuote { place: v::<dml_compute::table::Place>() }, E::NotUtf8 { place: v::<dml_compute::table::Place>(), byte: v::<u8>() }, E::Utf16, E::Compressed { format: v::<&'static str>(), mend: v::<&'static str>() }, E::CarriageReturn, E::FieldTooLong { place: v::<dml_compute::table::Place>(), max: v::<usize>() }, E::RecordTooLong { place: v::<dml_compute::table::Place>(), max: v::<usize>() }, E::NotFinite { place: v::<dml_compute::table::Place>(), value: v::<String>() }, E::OutOfRange { place: v::<dml_compute::table::Place>(), value: v::<String>(), wanted: v::<dml_core::ColumnType>() }, E::WrongType { place: v::<dml_compute::table::Place>(), value: v::<String>(), wanted: v::<dml_core::ColumnType>() }, E::Ambiguous { place: v::<dml_compute::table::Place>(), value: v::<String>(), texts: v::<Vec<String>>() }, E::MissingColumns { missing: v::<Vec<String>>(), found: v::<Vec<String>>() }, E::UnknownColumn { place: v::<dml_compute::table::Place>(), known: v::<Vec<String>>() }, E::EmptyRow { place: v::<dml_compute::table::Place>(), known: v::<Vec<String>>() }, E::BadLine { place: v::<dml_compute::table::Place>(), why: v::<String>() }, E::Nested { place: v::<dml_compute::table::Place>() }, E::Sparse { columns: v::<usize>(), rows: v::<u64>() }, E::UnknownType { place: v::<dml_compute::table::Place>(), found: v::<String>() }, E::BadArrow { why: v::<String>() }, E::BadParquet { why: v::<String>() }, E::Io(v::<std::io::Error>())];
}
fn f912(a: &dml_compute::table::TableError) { let _: &'static str = dml_compute::table::TableError::code(a); }
fn f913(a: &dml_compute::table::TableError) { let _: Option<u64> = dml_compute::table::TableError::row(a); }
fn f914(a: &dml_compute::table::TableError) { let _: Option<&str> = dml_compute::table::TableError::column(a); }
fn f915() { fn is<X: From<dml_compute::table::TableError>>() {} is::<dml_compute::model::PredictError>(); }
fn f916() where dml_compute::table::TableError: Debug + Display + From<std::io::Error> + Send + Sync + std::error::Error {}

fn f917<R: std::io::Read>(a: &dml_compute::table::Typed<R>) { let _: usize = <dml_compute::table::Typed<R>>::kept(a); }
fn f918<R: std::io::Read>(a: &dml_compute::table::Typed<R>) { let _: u64 = <dml_compute::table::Typed<R>>::rows(a); }
fn f919<R: std::io::Read>(a: &dml_compute::table::Typed<R>) { let _: &[(String, dml_core::ColumnType)] = <dml_compute::table::Typed<R>>::types(a); }
fn f920<R: std::io::Read>(a: &dml_compute::table::Typed<R>) { let _: Vec<dml_core::Column> = <dml_compute::table::Typed<R>>::columns(a); }
fn f921<R: Debug>() { fn is<R, X: Debug>() {} is::<R, dml_compute::table::Typed<R>>(); }
fn f922<R: std::io::Read>() { fn is<R, X: Iterator>() {} is::<R, dml_compute::table::Typed<R>>(); }
fn f923(a: &arrow_array::RecordBatch, b: &[(String, dml_core::ColumnType)]) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::cast(a, b); }
fn f924(a: &arrow_schema::DataType) { let _: Option<dml_core::ColumnType> = dml_compute::table::column_type(a); }
fn f925(a: dml_core::ColumnType) { let _: arrow_schema::DataType = dml_compute::table::data_type(a); }
fn f926(a: i64) { let _: String = dml_compute::table::date_text(a); }
fn f927(a: &[u8]) { let _: Result<arrow_array::RecordBatch, dml_compute::WorkError> = dml_compute::table::decode(a); }
fn f928(a: bytes::Bytes) { let _: Result<arrow_array::RecordBatch, dml_compute::WorkError> = dml_compute::table::decode_shared(a); }
fn f929(a: &arrow_array::RecordBatch) { let _: Vec<u8> = dml_compute::table::encode(a); }
fn f930(a: &[serde_json::Map<String, serde_json::Value>], b: &[(String, dml_core::ColumnType)]) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::from_json_rows(a, b); }
fn f931(a: &[u8]) { let _: bool = dml_compute::table::is_arrow(a); }
fn f932(a: &[u8]) { let _: bool = dml_compute::table::is_ndjson(a); }
fn f933(a: &[u8]) { let _: bool = dml_compute::table::is_parquet(a); }
fn f934(a: &[u8], b: &dml_compute::table::Limits) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::read_arrow(a, b); }
fn f935(a: std::fs::File, b: u64, c: dml_compute::table::Limits) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::read_parquet(a, b, c); }
fn f936(a: &[u8], b: &dml_compute::table::Limits) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::read_rows(a, b); }
fn f937(a: &[u8], b: &dml_compute::table::Limits, c: &[(String, dml_core::ColumnType)]) { let _: Result<arrow_array::RecordBatch, dml_compute::table::TableError> = dml_compute::table::read_rows_as(a, b, c); }
fn f938(a: impl std::io::Read + std::io::Seek + Send, b: dml_compute::table::Limits) { let _: Result<(Vec<arrow_array::RecordBatch>, Vec<dml_core::Column>), dml_compute::table::TableError> = dml_compute::table::read_table(a, b); }
fn f939(a: &str, b: dml_core::ColumnType) { let _: Option<String> = dml_compute::table::rewritten(a, b); }
fn f940(a: &[u8], b: bool) { let _: Result<&[u8], dml_compute::WorkError> = dml_compute::table::stream_part(a, b); }
fn f941(a: &arrow_array::RecordBatch) { let _: Vec<serde_json::Map<String, serde_json::Value>> = dml_compute::table::to_json_rows(a); }
fn f942(a: &arrow_array::RecordBatch, b: bool, c: &mut Vec<u8>) { dml_compute::table::write_csv(a, b, c); }
fn f943(a: &arrow_array::RecordBatch, b: &mut Vec<u8>) { dml_compute::table::write_ndjson(a, b); }

// Types with several paths.
const _: fn(dml_compute::Block) -> dml_compute::learner::Block = |x| x;
const _: fn(dml_compute::Domain) -> dml_compute::kind::Domain = |x| x;
const _: fn(dml_compute::Encoding) -> dml_compute::learner::Encoding = |x| x;
const _: fn(dml_compute::Engine) -> dml_compute::engine::Engine = |x| x;
const _: fn(dml_compute::Kind) -> dml_compute::kind::Kind = |x| x;
const _: fn(dml_compute::MemoryInputs) -> dml_compute::engine::MemoryInputs = |x| x;
const _: fn(dml_compute::Model) -> dml_compute::model::Model = |x| x;
const _: fn(dml_compute::Outcome) -> dml_compute::engine::Outcome = |x| x;
const _: fn(dml_compute::Param) -> dml_compute::kind::Param = |x| x;
const _: fn(dml_compute::ParamError) -> dml_compute::kind::ParamError = |x| x;
const _: fn(dml_compute::Registry) -> dml_compute::registry::Registry = |x| x;
const _: fn(dml_compute::Scores) -> dml_compute::learner::Scores = |x| x;
const _: fn(dml_compute::Shape) -> dml_compute::learner::Shape = |x| x;
const _: fn(dml_compute::WorkError) -> dml_compute::error::WorkError = |x| x;
const _: fn(dml_compute::learners::trees::Bins) -> dml_compute::learners::trees::bins::Bins = |x| x;
const _: fn(dml_compute::learners::trees::Ensemble) -> dml_compute::learners::trees::ensemble::Ensemble = |x| x;
const _: fn(dml_compute::learners::trees::Node) -> dml_compute::learners::trees::tree::Node = |x| x;
const _: fn(dml_compute::learners::trees::Tree) -> dml_compute::learners::trees::tree::Tree = |x| x;
