//! The cluster of the workflow whose command runs this process. It is only a default.

use std::{env, path::Path};

use dml_net::transport::identity::Secret;

use crate::cli::connect::ConnectOptions;

/// Returns `true` for the address that a worker has given to the command.
pub(crate) fn is_address(address: &str) -> bool {
    env::var("DML_STEP_CLUSTER").is_ok_and(|own| own == address)
}

/// Removes the step's address and token from options that select another cluster.
pub(crate) fn yield_to_others(mut options: ConnectOptions) -> ConnectOptions {
    if options.data != Path::new("./.dml") {
        options.cluster.take_if(|address| is_address(address));
    }
    if !options.cluster.as_deref().is_some_and(is_address) {
        options.token.take_if(|token| token.as_ref().is_ok_and(Secret::is_for_step));
    }
    options
}
