//! Turns requests for trainings and studies into specs, and runs a training on this machine.
//!
//! A cluster uses the same code, so [`train`] gives the same training ID and the same model as `dml train`.
//!
//! ```
//! use dml_compute::{Engine, Registry, plan::{self, NewModel, TrainingRequest}};
//!
//! let rows: String = (0..60).map(|row| format!("{},{}\n", row % 7, 2 * (row % 7) + 1)).collect();
//! let mut request = TrainingRequest::new("line", "y");
//! request.models.push(NewModel { kind: "ridge".into(), ..NewModel::default() });
//! request.options.seed = Some(7);
//!
//! let engine = Engine::new(Registry::default());
//! let training = plan::train(&engine, &request, format!("x,y\n{rows}").as_bytes())?;
//! assert_eq!(training.model.kind, "ridge");
//! # Ok::<(), plan::PlanError>(())
//! ```

mod budget;
mod error;
mod leaderboard;
mod local;
mod metric;
mod notes;
mod options;
mod planner;
mod request_body;
mod simplify;
mod space;
mod study;
mod study_request;
mod training;
mod training_request;

pub use dml_compute_learners::{Range, SearchDomain};
pub use error::PlanError;
pub use local::{LocalTraining, train};
pub use options::FitOptions;
pub use space::{NewSpace, ParamSetting};
pub use study_request::{NewStudy, StudyRequest};
pub use training_request::{
    NewEnsemble, NewModel, NewRequirements, NewTraining, NewValidation, TrainingRequest,
};

/// The parts that the services of a cluster share with this module. They are not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use super::{
        leaderboard::{Leaderboard, StoredReport, default_metric, ranking_metric},
        notes::{dataset_notes, group_note, race_note, result_notes, warnings_first},
        options::RequestedRecipe,
        planner::{needs_regression, resolve_task},
        request_body::object_or_array,
        training::MAX_MEMBERS,
    };
    pub use crate::engine::selection::race::validated_params;
}
