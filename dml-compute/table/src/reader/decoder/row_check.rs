//! A model's own check of decoded rows, such as for the series and times that a forecaster covers.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use arrow_array::RecordBatch;

use super::{BadRows, ERROR_COLUMN, RowDecoder, RowErrors};

type Check = dyn Fn(&RecordBatch) -> Vec<(usize, String)> + Send + Sync;

/// Returns the index and the error of each row that a model cannot predict, although its values are valid.
pub struct RowCheck(AssertUnwindSafe<Arc<Check>>);

impl RowCheck {
    /// Wraps a function without mutable state.
    pub fn new(check: Arc<Check>) -> Self {
        Self(AssertUnwindSafe(check))
    }
}

impl Clone for RowCheck {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.0))
    }
}

/// A check is no part of the description that a signature gives.
impl PartialEq for RowCheck {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for RowCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RowCheck")
    }
}

impl RowDecoder {
    /// Adds the errors of the signature's check to decoded rows. If bad rows are not marked, the model reports the first.
    pub(crate) fn check_rows(&self, rows: RecordBatch) -> RecordBatch {
        let check = self.signature.row_check.as_ref().filter(|_| self.bad_rows == BadRows::Mark);
        let Some(RowCheck(AssertUnwindSafe(check))) = check else { return rows };
        let (rows, mut errors) = RowErrors::detach(&rows);
        for (row, message) in check(&rows) {
            errors.mark(row, message);
        }
        errors.append_as(ERROR_COLUMN, &rows)
    }
}
