//! `dml man`: generates man pages from the help text.

use std::{fs, path::Path};

use clap::{Command, CommandFactory};

use crate::cli::{args::Args, console::Console, error::CliError};

/// Writes `dml.1`, `dml-train.1`, `dml-model-show.1` and so on.
pub(crate) fn write(console: &Console, directory: &Path) -> Result<(), CliError> {
    fs::create_dir_all(directory).map_err(|error| CliError::file(directory, &error))?;
    let mut files = Vec::new();
    // Building fills in each subcommand's full name and usage line.
    let mut command = Args::command();
    command.build();
    write_pages(command, directory, &mut files)?;
    console.show(&serde_json::json!({ "files": files }), || files.join("\n"))
}

fn write_pages(command: Command, directory: &Path, files: &mut Vec<String>) -> Result<(), CliError> {
    for command in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        write_pages(command.clone(), directory, files)?;
    }
    let page = clap_mangen::Man::new(command);
    let path = directory.join(page.get_filename());
    let mut text = Vec::new();
    page.render(&mut text)?;
    fs::write(&path, text).map_err(|error| CliError::file(&path, &error))?;
    files.push(path.display().to_string());
    Ok(())
}
