//! The streamed response to a training request with a time limit.

use serde::{Deserialize, Serialize};

use super::{Created, Note, TrainingView};
use crate::problem::Problem;

/// A line of the response. Between them, empty lines keep the connection alive.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[doc(hidden)]
pub enum TimeLimitUpdate {
    /// The training with the next budget is running.
    Started(Created<TrainingView>),
    /// The last line: the best training that has succeeded, or else the first one in its final state.
    Result { training: Created<TrainingView>, budget: f64 },
    /// The last line, if there is no result.
    Problem(Problem),
}

impl TimeLimitUpdate {
    /// The media type of the response.
    pub const MEDIA_TYPE: &str = "application/jsonl";

    /// The start of a training's name until it succeeds.
    pub const TEMPORARY_PREFIX: &str = "time-limit-";

    /// The message of the error `no-model-yet`.
    pub const TOO_SHORT: &str = "even the smallest budget did not finish within the time limit: repeat the request \
                                 to resume it, raise the limit, or use fewer rows";

    /// Returns the warning that a training with a larger budget than the result's did not succeed.
    pub fn failure_note(training: &TrainingView) -> Note {
        let message = format!("the training {} with a larger budget did not succeed", training.id);
        Note::warning("larger-budget-failed", message)
    }
}
