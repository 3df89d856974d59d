//! DML is a leaderless machine-learning cluster for tabular data. Upload a table, train many models on it across the
//! available machines, then predict with the models or export them. Finished work survives node failures, and results are
//! bit-identical on any number of nodes.
//!
//! # Quick start
//!
//! This example runs an in-memory cluster inside the current process. It has one db node, which stores data and schedules
//! work, and one worker, which serves the API and trains models. To persist the data, set
//! `data: Some("some/directory".into())` in [`cluster::Options`].
//!
//! ```
//! use dml::{Client, Cluster, cluster::Options, view::{NewModel, TrainingRequest}};
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::start(Options::default())?;
//! let client: Client = cluster.client();
//!
//! let table = "x,y\n".to_string() + &(0..200).map(|x| format!("{x},{}\n", 3 * x + 1)).collect::<String>();
//! let body = futures_util::stream::iter([Ok(table.into())]);
//! client.upload("line", "text/csv", body).await?;
//!
//! let mut request = TrainingRequest::new("line", "y");
//! request.models.push(NewModel { kind: "linear".into(), ..NewModel::default() });
//! let training = client.create_training(&request).await?;
//! let training = client.watch_training(&training.id.to_string(), |_| ()).await?;
//! let best = training.best.expect("the model has finished training").to_string();
//!
//! let csv = client.predict_csv(&best, "x\n1000\n".into()).await?;
//! let y: f64 = String::from_utf8_lossy(&csv).trim().trim_start_matches("prediction\n").parse()?;
//! assert!((y - 3001.0).abs() < 0.01);
//! cluster.stop().await;
//! # Ok(()) }
//! ```
//!
//! [`compute::plan::train`] trains the same model without a cluster or an async runtime.
//!
//! # Progress, metrics and export
//!
//! An upload reads from a stream that you supply, so you can track its progress there. [`Client::watch_training`] and
//! [`Client::watch_prediction`] call a closure with each new state of a training or a batch prediction. Hyperparameters
//! follow scikit-learn, metrics come with confidence intervals, and models can be downloaded as files.
//!
//! ```
//! # use dml::{Cluster, Model, Registry, cluster::Options, view::{NewModel, PredictionRequest, TrainingRequest}};
//! # use futures_util::{StreamExt, stream};
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let client = Cluster::start(Options::default())?.client();
//! # let table = "a,b,size\n".to_string()
//! #     + &(0..300).map(|n| format!("{},{},{}\n", n % 17, n % 5, if n % 17 > 8 { "big" } else { "small" })).collect::<String>();
//! # let chunks: Vec<Vec<u8>> = table.as_bytes().chunks(1000).map(Into::into).collect();
//! let mut sent = 0;
//! let chunks = stream::iter(chunks).inspect(move |chunk| {
//!     sent += chunk.len();
//!     // Update a progress bar with `sent` here.
//! });
//! client.upload("items", "text/csv", chunks.map(|chunk| Ok(chunk.into()))).await?;
//!
//! let forest = NewModel {
//!     kind: "random_forest".into(),
//!     params: serde_json::from_str(r#"{"n_estimators": 20, "max_depth": 6}"#)?,
//! };
//! let mut request = TrainingRequest::new("items", "size");
//! request.models.push(forest);
//! request.options.seed = Some(7);
//! let training = client.create_training(&request).await?;
//! let mut progress = Vec::new();
//! let training = client.watch_training(&training.id.to_string(), |state| progress.push(state.progress)).await?;
//! assert!(progress.is_sorted() && progress.last() == Some(&1.0));
//! assert!(training.models[0].metrics.as_ref().expect("the model was evaluated")["accuracy"].as_f64() > Some(0.95));
//!
//! // A training is named DATASET-TARGET by default, and its name selects its best model.
//! let mut request = PredictionRequest::new("items-size", "items");
//! request.name = Some("all".into());
//! client.create_prediction(&request).await?;
//! let prediction = client.watch_prediction("all", |state| assert!(state.units_done <= state.units)).await?;
//! assert_eq!(prediction.units_done, prediction.units);
//!
//! // A model in the native format can predict without a cluster. Use "onnx" for other runtimes.
//! let model = Model::from_bytes(&client.download("items-size", "native").await?)?;
//! assert_eq!(model.classes, ["big", "small"]);
//! # Ok(()) }
//! ```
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
//!     Cluster, Learner, Registry,
//!     cluster::Options,
//!     compute::{Algorithm, Encoding, Fit, Predict, Reduced, Scores, Shape, WorkError},
//!     core::{Params, Plan, Task},
//! };
//! use ndarray::{Array1, Array2};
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
//!         Algorithm {
//!             name: "mean",
//!             about: "the mean of the target",
//!             tasks: vec![Task::Regression],
//!             params: Vec::new(),
//!             default: false,
//!             parallel: true,
//!             deterministic: true,
//!             exportable: vec!["native", "json"],
//!             encoding: Encoding::Dense,
//!         }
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
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut registry = Registry::default();
//! registry.add(Mean)?;
//! let cluster = Cluster::start(Options { registry, ..Options::default() })?;
//! # let client = cluster.client();
//! # let table = "x,y\n".to_string() + &(0..100).map(|x| format!("{x},{}\n", x % 10)).collect::<String>();
//! # client.upload("t", "text/csv", futures_util::stream::iter([Ok(table.into())])).await?;
//! # let models = vec![dml::view::NewModel { kind: "mean".into(), ..Default::default() }];
//! # let training = client.train(&dml::view::NewTraining { models, ..dml::view::NewTraining::new("t", "y") }).await?;
//! # let training = client.watch(&training.id.to_string(), |_| ()).await?;
//! # assert!(training.models[0].metrics.as_ref().expect("the model was evaluated")["r2"].as_f64().expect("r2 is a number") <= 0.0);
//! # cluster.stop().await;
//! # Ok(()) }
//! ```
//!
//! # Crate overview
//!
//! - [`Cluster`] runs a cluster in this process. [`Db`] and [`Worker`] are its building blocks, for clusters that span
//!   several processes. Each provides an axum `Router` that you can serve directly or embed in a larger app.
//! - [`Client`] calls the API of an in-process or remote cluster. [`view`] has the request and response types.
//! - [`Client::deploy`] serves a model under a name, [`Client::query`] calls it online, and [`Client::submit_task`] runs
//!   a batch of queries.
//! - [`Learner`] is the trait that every algorithm implements. Add your own to a [`Registry`].
//! - [`workflows::Step`] is the trait for the steps of workflows. Add your own to a [`workflows::WorkflowOptions`].
//! - [`net::telemetry::logs`] buffers recent log lines so that they can be read from a worker remotely.
//! - [`core`], [`store`], [`compute`] and [`net`] re-export the underlying crates: the sans-I/O cluster logic, storage,
//!   machine learning and networking.

pub use dml_compute as compute;
pub use dml_core as core;
pub use dml_net as net;
pub use dml_store as store;

pub use dml_compute::{Learner, Model, Registry};
pub use dml_core::Digest;
pub use dml_net::{
    Client, ClientError, Cluster, Db, Peer, Problem, Storage, StorageError, Worker, cluster, snapshot, view,
    workflows,
};
