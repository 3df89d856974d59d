//! One attempt at a command: its inputs, its process or container, and its outputs.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use super::{
    CommandOutputs,
    arguments::{CommandArguments, ENGINES},
    container::{Container, MOUNT_POINT},
    environment, process, programs,
    scratch::Scratch,
};
use crate::{StepContext, StepError};

/// Runs a command whose arguments have no errors.
pub(super) async fn run(
    arguments: &CommandArguments,
    context: &StepContext,
) -> Result<CommandOutputs, StepError> {
    let program = locate(arguments, context)?;
    let mut scratch = Scratch::new(arguments.format().expect("the format was checked"))?;
    for (name, dataset) in arguments.datasets() {
        scratch.download(context, name, dataset).await?;
    }
    let args = environment::command_line(arguments)?;
    if let Some(image) = &arguments.image {
        let variables = environment::variables(arguments, context, &scratch, Path::new(MOUNT_POINT))?;
        let is_podman = arguments.program() == Some("podman") || program.ends_with("podman");
        let container = Container::new(program, is_podman, context);
        container.run(image, &args, &variables, scratch.path(), context).await?;
    } else {
        let mut command = host_command(program, arguments, scratch.path()).await?;
        command.args(args).envs(environment::variables(arguments, context, &scratch, scratch.path())?);
        process::run(command, scratch.path(), &[], context).await?;
    }
    context.add_notes(&scratch.warnings().await?);
    let result = scratch.result().await?;
    let mut datasets = BTreeMap::new();
    for name in &arguments.outputs {
        let dataset = scratch.upload(context, name).await?;
        if dataset.is_none() && !arguments.optional_outputs.contains(name) {
            return Err(StepError::new(format!(
                "the command did not write the output '{name}': write it to the file $DML_OUTPUT_{}",
                name.to_ascii_uppercase()
            )));
        }
        datasets.insert(name.clone(), dataset);
    }
    Ok(CommandOutputs { datasets, result })
}

/// Returns the path of the command's program, and warns if its name is ambiguous.
fn locate(arguments: &CommandArguments, context: &StepContext) -> Result<PathBuf, StepError> {
    let name = arguments.program().expect("the program was checked");
    let programs = &context.options().programs;
    let program = programs.locate(name, context.owner())?;
    // Another name must not open an engine to any arguments.
    if arguments.image.is_none()
        && let Some(engine) = ENGINES.into_iter().find(|engine| program.ends_with(engine))
    {
        return Err(StepError::permanent(format!(
            "'{name}' is a container engine, which can only run an image: allow it as {engine}, and give image = \"NAME\""
        )));
    }
    context.add_notes(programs.ambiguity(name).as_slice());
    Ok(program)
}

/// Prepares to run a program in `directory`, with the script if there is one, and without the worker's environment.
async fn host_command(
    program: PathBuf,
    arguments: &CommandArguments,
    directory: &Path,
) -> Result<tokio::process::Command, StepError> {
    let mut command = tokio::process::Command::new(program);
    let path = env::join_paths(programs::search_path()).map_err(StepError::new)?;
    command.current_dir(directory).env_clear();
    command.env("PATH", path).env("HOME", directory).env("TMPDIR", directory).env("LANG", "C.UTF-8");
    // `-e` stops a shell script at the first failure, and `-u` makes Python's output appear in the log at once.
    for (script, option, file) in [(&arguments.shell, "-e", "step.sh"), (&arguments.python, "-u", "step.py")]
    {
        if let Some(script) = script {
            tokio::fs::write(directory.join(file), script).await?;
            command.args([option, file]);
        }
    }
    Ok(command)
}
