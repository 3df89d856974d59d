//! Configuration files: TOML whose keys are long option names, such as `listen = "127.0.0.1:7300"`. The
//! values become option defaults, so flags take precedence over the environment, and the environment over the
//! file.

use std::{ffi::OsString, path::PathBuf};

use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches, builder::OsStr, error::ErrorKind};
use toml::{Table, Value};

/// Parses the command line, the environment and the `--config` file. Exits with code 2 on error, as clap
/// does.
pub fn parse<P: CommandFactory + FromArgMatches>() -> P {
    try_parse().unwrap_or_else(|error| error.exit())
}

/// Like [`parse`], but returns the usage error or the help page.
pub fn try_parse<P: CommandFactory + FromArgMatches>() -> Result<P, clap::Error> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let environment = std::env::var_os("DML_CONFIG").filter(|file| !file.is_empty());
    parse_from(&arguments, environment)
}

fn parse_from<P: CommandFactory + FromArgMatches>(
    arguments: &[OsString],
    environment: Option<OsString>,
) -> Result<P, clap::Error> {
    let mut command = P::command();
    if let Some(file) = config_argument(arguments).or(environment) {
        let file = PathBuf::from(file);
        let fail = |command: &mut Command, reason: String| {
            let message = format!("invalid config file {}: {reason}", file.display());
            command.error(ErrorKind::InvalidValue, message)
        };
        let table = std::fs::read_to_string(&file).map_err(|error| error.to_string());
        let table = table.and_then(|text| text.parse::<Table>().map_err(|error| error.to_string()));
        let table = table.map_err(|reason| fail(&mut command, reason))?;
        command =
            with_defaults(command, &table, arguments).map_err(|reason| fail(&mut P::command(), reason))?;
    }
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    P::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Returns the value of `--config`, which is needed before clap can parse the arguments.
fn config_argument(arguments: &[OsString]) -> Option<OsString> {
    let mut arguments = arguments.iter().skip(1).take_while(|argument| *argument != "--");
    while let Some(argument) = arguments.next() {
        if argument == "--config" {
            return arguments.next().cloned();
        }
        if let Some(file) = argument.to_str().and_then(|argument| argument.strip_prefix("--config=")) {
            return Some(file.into());
        }
    }
    None
}

/// Applies the table's values as defaults in every subcommand that has a matching option. Skips options that
/// conflict with one in `arguments`.
fn with_defaults(mut command: Command, table: &Table, arguments: &[OsString]) -> Result<Command, String> {
    for (key, value) in table {
        if key == "config" || !has_option(&command, key) {
            return Err(format!("unknown option '{key}'"));
        }
        let values = match value {
            Value::Array(values) => {
                values.iter().map(|value| scalar_to_string(key, value)).collect::<Result<Vec<_>, _>>()?
            }
            Value::String(_)
            | Value::Integer(_)
            | Value::Float(_)
            | Value::Boolean(_)
            | Value::Datetime(_)
            | Value::Table(_) => vec![scalar_to_string(key, value)?],
        };
        command = set_default(command, key, &values, arguments)?;
    }
    Ok(command)
}

fn scalar_to_string(key: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(switch) => Ok(switch.to_string()),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => {
            Err(format!("'{key}' must be a string, a number, a boolean or a list of these"))
        }
    }
}

fn has_option(command: &Command, key: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(key))
        || command.get_subcommands().any(|command| has_option(command, key))
}

/// Returns `true` if an option on the command line conflicts with `option`.
fn conflicts_with_arguments(command: &Command, option: &Arg, arguments: &[OsString]) -> bool {
    let is_given = |other: &&Arg| {
        let flags = arguments.iter().filter_map(|argument| argument.to_str()?.strip_prefix("--"));
        other.get_long().is_some_and(|long| flags.clone().any(|flag| flag.split('=').next() == Some(long)))
    };
    let excludes = |one: &Arg, other: &Arg| {
        command.get_arg_conflicts_with(one).iter().any(|excluded| excluded.get_id() == other.get_id())
    };
    command.get_arguments().filter(is_given).any(|other| excludes(other, option) || excludes(option, other))
}

fn set_default(
    mut command: Command,
    key: &str,
    values: &[String],
    arguments: &[OsString],
) -> Result<Command, String> {
    let found = command.get_arguments().find(|argument| argument.get_long() == Some(key));
    let found = found.filter(|option| !conflicts_with_arguments(&command, option, arguments));
    if let Some((id, action)) =
        found.map(|argument| (argument.get_id().clone(), argument.get_action().clone()))
    {
        if values.len() != 1 && !matches!(action, ArgAction::Append) {
            return Err(format!("'{key}' takes exactly one value"));
        }
        let defaults: Vec<OsStr> = values.iter().map(OsStr::from).collect();
        command = command.mut_arg(id, |argument| argument.required(false).default_values(defaults));
    }
    let names: Vec<String> = command.get_subcommands().map(|command| command.get_name().into()).collect();
    for name in names {
        let mut failure = None;
        command =
            command.mut_subcommand(name, |inner| match set_default(inner.clone(), key, values, arguments) {
                Ok(applied) => applied,
                Err(error) => {
                    failure = Some(error);
                    inner
                }
            });
        if let Some(failure) = failure {
            return Err(failure);
        }
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Parser, Subcommand};

    #[derive(Debug, Parser)]
    struct Program {
        #[arg(long)]
        config: Option<PathBuf>,
        #[arg(long, global = true, default_value = "./.dml")]
        data: PathBuf,
        #[arg(long, global = true)]
        json: bool,
        #[command(subcommand)]
        command: TestCommand,
    }

    #[derive(Debug, Subcommand)]
    enum TestCommand {
        Up(Up),
    }

    #[derive(Debug, Args)]
    struct Up {
        #[arg(long)]
        workers: usize,
        #[arg(long)]
        join: Vec<String>,
        #[arg(long)]
        folds: Option<u32>,
        #[arg(long, conflicts_with = "folds")]
        holdout: Option<f64>,
    }

    fn parsed(file: &str, arguments: &[&str]) -> Result<Program, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dml.toml");
        std::fs::write(&path, file).unwrap();
        let config = format!("--config={}", path.display());
        let arguments = ["dml", &config].into_iter().chain(arguments.iter().copied()).map(OsString::from);
        parse_from(&arguments.collect::<Vec<_>>(), None).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_gives_defaults_and_the_command_line_wins() {
        let file = "data = 'elsewhere'\njson = true\nworkers = 3\njoin = ['a', 'b']";
        let program = parsed(file, &["up"]).unwrap();
        let TestCommand::Up(up) = program.command;
        assert_eq!((program.data, program.json), (PathBuf::from("elsewhere"), true));
        assert_eq!((up.workers, up.join), (3, vec!["a".to_string(), "b".into()]));
        let TestCommand::Up(up) = parsed(file, &["up", "--workers", "5", "--join", "c"]).unwrap().command;
        assert_eq!((up.workers, up.join), (5, vec!["c".to_string()]));
        let program = parsed(file, &["--data", "here", "up"]).unwrap();
        assert_eq!(program.data, PathBuf::from("here"));
        let program = parsed(file, &["up", "--data", "here"]).unwrap();
        assert_eq!(program.data, PathBuf::from("here"));
    }

    #[test]
    fn a_conflicting_flag_overrides_the_file() {
        for (file, arguments, expected) in [
            ("folds = 5", &["--holdout=0.3"][..], (None, Some(0.3))),
            ("holdout = 0.3", &["--folds", "5"], (Some(5), None)),
            ("folds = 5", &[], (Some(5), None)),
        ] {
            let arguments = [&["up", "--workers", "1"], arguments].concat();
            let TestCommand::Up(up) = parsed(file, &arguments).unwrap().command;
            assert_eq!((up.folds, up.holdout), expected, "{file} {arguments:?}");
        }
    }

    #[test]
    fn invalid_files_are_reported() {
        for (file, fragment) in [
            ("wrokers = 3", "wrokers"),
            ("workers = [1, 2]", "one value"),
            ("workers = 'many'", "many"),
            ("workers = { a = 1 }", "list of these"),
            ("workers", "invalid config file"),
        ] {
            let error = parsed(file, &["up"]).unwrap_err();
            assert!(error.contains(fragment), "{file}: {error}");
        }
    }
}
