//! The properties that trainings, studies and predictions have in common.

use dml_core::{Digest, RecordKind, training::State};
use dml_net_protocol::view::{PredictionView, StudyView, TrainingView};
use maud::{Markup, html};

use crate::format;

pub(super) struct JobSummary {
    pub(super) kind: RecordKind,
    pub(super) id: Digest,
    pub(super) name: String,
    pub(super) state: State,
    pub(super) progress: f64,
    pub(super) created_ms: u64,
}

impl JobSummary {
    /// Returns the path of the resource's own page.
    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.kind.plural(), self.id)
    }

    pub(super) fn timeline_path(&self) -> String {
        format!("jobs/{}", self.id)
    }

    pub(super) fn status(&self) -> Markup {
        html! { (format::state(self.state)) @if !self.state.is_final() { " " (format::progress(self.progress)) } }
    }
}

macro_rules! summary_from {
    ($view:ty, $kind:ident) => {
        impl From<&$view> for JobSummary {
            fn from(view: &$view) -> Self {
                Self {
                    kind: RecordKind::$kind,
                    id: view.id,
                    name: format::name(view.name.as_deref(), &view.id),
                    state: view.state,
                    progress: view.progress,
                    created_ms: view.created_ms,
                }
            }
        }
    };
}

summary_from!(TrainingView, Training);
summary_from!(StudyView, Study);
summary_from!(PredictionView, Prediction);
