//! Recognizes `dml predict TABLE MODEL`, whose arguments are swapped.

use crate::cli::{
    args::PredictArgs,
    connect::{Session, quote},
    error::CliError,
    input, model_file,
};

/// Explains the `error` with which the cluster did not find the model.
pub(crate) async fn explain_missing_model(
    session: &Session<'_>,
    args: &PredictArgs,
    error: CliError,
) -> CliError {
    if !error.is_not_found() || !is_swapped(session, args).await {
        return model_file::hint(&args.model, error);
    }
    let message = format!("the arguments are swapped: '{}' is the model, and must come first", args.table);
    let command = format!("{} predict {}", session.connection.command_prefix(), corrected(args));
    error.without_place().with_message(message).hint(format!("run `{command}`"))
}

/// Explains the `error` with which a file was not read as a model. Tables share extensions such as `.json` with models.
pub(crate) fn explain_unreadable_model(args: &PredictArgs, error: CliError) -> CliError {
    let may_be_model = model_file::exists(&args.table) || !input::is_file(&args.table);
    if !may_be_model || !model_file::may_be_table(&args.model) {
        return error;
    }
    error.add_hint(&format!("if that is the table, the arguments are swapped: give {}", corrected(args)))
}

async fn is_swapped(session: &Session<'_>, args: &PredictArgs) -> bool {
    let client = &session.client;
    let is_table = input::is_file(&args.model) || client.dataset(&args.model).await.is_ok();
    is_table && (model_file::exists(&args.table) || client.model(&args.table).await.is_ok())
}

fn corrected(args: &PredictArgs) -> String {
    format!("{} {}", quote(&args.table), quote(&args.model))
}
