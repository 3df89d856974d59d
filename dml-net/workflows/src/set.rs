//! The `set` step, which names computed values and joins branches.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::Value;

use crate::{Step, StepContext, StepError};

/// Returns its arguments as its outputs.
pub(crate) struct Set;

#[async_trait]
impl Step for Set {
    const NAME: &'static str = "set";
    type Arguments = BTreeMap<String, Value>;
    type Outputs = BTreeMap<String, Value>;

    async fn run(&self, values: Self::Arguments, _: &StepContext) -> Result<Self::Outputs, StepError> {
        Ok(values)
    }
}
