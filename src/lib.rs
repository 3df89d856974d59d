//! DML is machine learning for tabular data, in one process or on a leaderless cluster. The same rows and request give a
//! bit-identical model on any number of nodes.
//!
//! # Ten lines to a model
//!
//! This needs no cluster and no async runtime. If it is all that you need, depend on [`dml-compute`](compute), which has
//! the same items and builds faster.
//!
//! ```
//! use dml::{Metric, NewModel, Table, TrainedModel, Trainer, TrainingRequest};
//!
//! #[derive(serde::Serialize)]
//! struct Penguin { bill_length_mm: f64, flipper_length_mm: f64 }
//!
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("penguins.dml");
//! let request = TrainingRequest::for_target("species")
//!     .features(["bill_length_mm", "flipper_length_mm"])
//!     .model(NewModel::new("random_forest").param("max_depth", 6));
//! let model = Trainer::new(&request).train("data/penguins.csv")?;
//! assert!(model.score(Metric::Accuracy) > Some(0.8));
//! model.save(&path)?;
//!
//! let penguin = Penguin { bill_length_mm: 47.5, flipper_length_mm: 220.0 };
//! let predictions = TrainedModel::load(&path)?.predict(Table::from_rows([penguin]))?;
//! assert_eq!(predictions.labels()?, ["Gentoo"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Say what to train | [`TrainingRequest`]. Unless it names a [`NewModel`], DML compares several and picks the best. |
//! | Pass a file, Arrow batches, structs or arrays | [`Table`], with the re-exported [`arrow_array`] and [`ndarray`] |
//! | Train and validate, with progress and cancellation | [`Trainer::train`] |
//! | Fit one model without validation | [`Trainer::fit`] |
//! | Predict, save and load | [`TrainedModel`], which returns [`Predictions`] |
//! | Use linfa's `Fit` and `Predict` | [`estimators`] |
//! | Train on a cluster | [`Client::train_file`] |
//!
//! Invalid input is an [`Error`]. Doubtful input, such as an unseen category, is a [`Note`] on the model or its predictions.
//!
//! # The same model on a cluster
//!
//! A cluster spreads the work over its machines, keeps datasets and models, and survives node failures. This one runs in
//! memory, inside the current process; [`Client::http`] connects to a remote one.
//!
//! ```
//! use dml::{Cluster, Trainer, TrainingRequest, cluster::Options};
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::start(Options::default())?;
//! let request = TrainingRequest::new("houses", "price").models(["ridge", "decision_tree"]);
//! let model = cluster.client().train_file("data/houses.csv", &request).await?;
//! cluster.stop().await;
//!
//! let local = Trainer::new(&request).train("data/houses.csv")?;
//! assert!(model.model().to_bytes() == local.model().to_bytes());
//! # Ok(()) }
//! ```
//!
//! For a dataset that is already there, or to follow the progress, call [`Client::create_training`] and then
//! [`Client::watch_training`].
//!
//! # Embedding a worker in a web app
//!
//! [`Worker::router`] returns the REST API and the web console as an axum `Router`, and [`Worker::run`] executes work
//! units. The worker reaches its db nodes, in this process or remote, through a [`net::link::Link`].
//!
//! ```
//! # use axum::{Router, body::Body, routing::get};
//! # use dml::{Db, Peer, Registry, Worker, compute::Engine, net::{link::Link, worker::Options}};
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Db::in_memory()?;
//! let link = Link::new([Peer::router(db.router())]);
//! let worker = Worker::new(link, Engine::new(Registry::default()), Options::default());
//! let app = Router::new().route("/", get(async || "my own app")).nest("/ml", worker.router());
//! tokio::spawn(async move { worker.run().await });
//! # let request = hyper::Request::get("/ml/readyz").body(Body::empty())?;
//! # assert_eq!(Peer::router(app).call(request).await?.status(), 200);
//! # Ok(()) }
//! ```
//!
//! # Custom algorithms
//!
//! A [`Learner`] divides a fit into rounds of parallel work units. [`Learner::unit`] computes one unit's partial result,
//! and [`Learner::fold`] reduces the partial results at the end of a round. The fitted model implements
//! [`compute::Predict`]. This learner always predicts the mean of the target, and any number of workers can share its fit.
//!
//! ```
//! use dml::{
//!     Learner, Registry, Task, Trainer, TrainingRequest,
//!     compute::{Algorithm, Fit, Predict, Reduced, Scores, Shape, WorkError},
//!     core::{Params, Plan},
//!     ndarray::{Array1, Array2},
//! };
//! use serde::{Deserialize, Serialize};
//!
//! struct Mean;
//!
//! #[derive(Serialize, Deserialize)]
//! struct Constant(f64);
//!
//! impl Learner for Mean {
//!     type State = ();
//!     // The row count and the sum of the target.
//!     type Partial = (f64, f64);
//!     type Model = Constant;
//!
//!     fn kind(&self) -> Algorithm {
//!         Algorithm { parallel: true, ..Algorithm::new("mean", "the mean of the target", [Task::Regression]) }
//!     }
//!
//!     fn plan(&self, _: &Params, shape: &Shape) -> Plan {
//!         Plan::over_chunks(1, shape.rows, shape.chunks, 100_000)
//!     }
//!
//!     fn start(&self, _: &Fit) -> Result<(), WorkError> {
//!         Ok(())
//!     }
//!
//!     fn unit(&self, fit: &Fit, _round: u32, index: u32, (): &()) -> Result<(f64, f64), WorkError> {
//!         let mut count = 0.0;
//!         let mut sum = 0.0;
//!         for chunk in fit.plan.unit_range(index, fit.rows.chunks()) {
//!             let block = fit.rows.block(chunk)?;
//!             count += block.y.len() as f64;
//!             sum += block.y.sum();
//!         }
//!         Ok((count, sum))
//!     }
//!
//!     fn fold(&self, _: &Fit, _round: u32, (): (), partials: Vec<(f64, f64)>) -> Result<Reduced<(), Constant>, WorkError> {
//!         let (count, sum) = partials.iter().fold((0.0, 0.0), |total, next| (total.0 + next.0, total.1 + next.1));
//!         Ok(Reduced::Done(Constant(sum / f64::max(count, 1.0))))
//!     }
//! }
//!
//! impl Predict for Constant {
//!     fn predict(&self, x: &Array2<f64>) -> Scores {
//!         Scores::Values(Array1::from_elem(x.nrows(), self.0))
//!     }
//! }
//!
//! let mut registry = Registry::default();
//! registry.add(Mean)?;
//! let request = TrainingRequest::for_target("price").model("mean");
//! let model = Trainer::new(&request).registry(registry).train("data/houses.csv")?;
//! # assert!(model.score(dml::Metric::R2).is_some_and(|r2| r2 <= 0.0));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A cluster takes the registry in its [`cluster::Options`]. With the default feature `cli`, `Program` makes your executable a
//! `dml` or `worker` that has the algorithm.
//!
//! # Crate overview
//!
//! - [`Cluster`] runs a cluster in this process. [`Db`] and [`Worker`] are its building blocks, for clusters that span
//!   several processes. Each provides an axum `Router` that you can serve directly or embed in a larger app.
//! - [`Client`] calls the API of an in-process or remote cluster. [`view`] has the request and response types.
//! - [`Client::deploy`] serves a model under a name, [`Client::query`] calls it online, and [`Client::submit_task`] runs
//!   a batch of queries.
//! - [`workflows::Step`] is the trait for the steps of workflows. Add your own to a [`workflows::WorkflowOptions`].
//! - [`net::telemetry::logs`] buffers recent log lines so that they can be read from a worker remotely.
//! - [`core`], [`store`], [`compute`] and [`net`] re-export the underlying crates: the sans-I/O cluster logic, storage,
//!   machine learning and networking.

#[cfg(feature = "cli")]
mod additions;
#[cfg(feature = "cli")]
mod cli;
#[cfg(feature = "cli")]
mod programs;

pub use dml_compute as compute;
pub use dml_core as core;
pub use dml_net as net;
pub use dml_store as store;

pub use dml_compute::{
    Effort, Error, Gap, Learner, Metric, Model, NewModel, Note, Predictions, Registry, SuggestedOption,
    Table, Task, TrainedModel, Trainer, TrainingRequest, arrow_array, arrow_schema, estimators, ndarray,
};
pub use dml_core::Digest;
pub use dml_net::{
    Client, ClientError, Cluster, Db, Peer, Problem, Storage, StorageError, Worker, cluster, snapshot, view,
    workflows,
};
/// The global allocator of DML's programs. glibc's retains freed memory per thread, which adds up to gigabytes for a table
/// of ten million rows. Use it only under this name, because a later version may choose another allocator.
#[cfg(feature = "cli")]
pub use mimalloc::MiMalloc as Allocator;
#[cfg(feature = "cli")]
pub use programs::Program;
