//! Machine learning on tables, without a cluster or an async runtime. Results are reproducible: the same rows and request
//! give a bit-identical model on any machine, and on a DML cluster.
//!
//! # Ten lines to a model
//!
//! ```
//! use dml_compute::{Metric, NewModel, Table, TrainedModel, Trainer, TrainingRequest};
//!
//! #[derive(serde::Serialize)]
//! struct Penguin { bill_length_mm: f64, flipper_length_mm: f64 }
//!
//! # std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))?;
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
//! | Forecast time series | [`TrainingRequest::forecast`] and [`TrainedModel::forecast`]; see [`forecast`] |
//! | Use linfa's `Fit` and `Predict` | [`estimators`] |
//! | Add an algorithm | [`Learner`], a [`Registry`] and [`Trainer::registry`] |
//!
//! Invalid input is an [`Error`]. Doubtful input, such as an unseen category, is a [`Note`] on the model or its predictions.
//!
//! # The layers below
//!
//! [`table`] parses and writes tables, [`prepare`] and [`pipeline`] fit the preprocessing, [`learners`] has the algorithms,
//! [`model`] the model file and its exports, and [`metrics`] the evaluation. [`plan`] turns a request into jobs, and
//! [`Engine`] runs the work units of any [`dml_core::Job`].

pub mod engine;
pub mod ensemble;
#[doc(hidden)]
pub mod file_name;
pub mod forecast;
pub mod import;
pub mod learners;
mod local;
pub mod metrics;
pub mod model;
pub mod plan;
pub mod plot;
mod preprocess;
pub mod search;
#[cfg(test)]
mod testing;

/// Errors from work units and from ONNX export.
pub mod error {
    pub use dml_compute_learners::{WorkError, interface::onnx::OnnxError};
}

#[doc(inline)]
pub use dml_compute_learners::{
    Algorithm, Block, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, ParamError, Predict,
    Reduced, Registry, Rows, Scores, Shape, SizeError, TrainingSize, WorkError,
    interface::{algorithm, explain, learner, memory, onnx},
    registry,
};
#[doc(inline)]
pub use dml_compute_table as table;
#[doc(hidden)]
pub use {dml_compute_base::kernels::speed, dml_compute_learners::interface::host};

pub use {arrow_array, arrow_schema, ndarray};

pub use dml_core::{Effort, ForecastOptions, Gap, Metric, Note, SuggestedOption, Task};
pub use engine::{Engine, Inputs, MemoryInputs, RoundOutcome};
#[doc(hidden)]
pub use local::open_table;
pub use local::{Error, Predictions, Table, TrainedModel, Trainer, estimators};
pub use model::Model;
pub use plan::{NewModel, TrainingRequest};
pub use preprocess::{pipeline, prepare};
