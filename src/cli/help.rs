//! Parses the command line, and adds what clap lacks: `dml help COMMAND`, and a `-h` that fits on a screen.

mod suggestions;
mod summary;

use std::ffi::OsString;

use clap::{
    Command, CommandFactory,
    error::{ContextKind, ContextValue, ErrorKind},
};
use program::config;

use crate::cli::{args::Args, console::terminal_width};

/// Returns the arguments, or exits with a help page or a usage error.
pub(crate) fn parse_or_exit() -> Args {
    let error = match config::try_parse() {
        Ok(args) => return args,
        Err(error) => error,
    };
    let words = Vec::from_iter(std::env::args_os());
    // The program's file may have another name.
    let mut root = Args::command().bin_name("dml");
    root.build();
    let is_help = |word: &OsString| word == "-h" || word == "--help";
    if error.kind() == ErrorKind::DisplayHelp
        && let Some(at) = words.iter().position(is_help).filter(|at| words[*at] == "-h")
    {
        let (command, _) = addressed(&root, &words[..at]);
        let page = summary::render(command, terminal_width());
        // As in clap, a closed pipe is not an error.
        let _ = command.clone().override_help(page).print_help();
        std::process::exit(0);
    }
    explain(&root, error, words).exit()
}

/// Turns the unknown command `help` into the page that it asks for, and corrects the suggestions of any other error.
fn explain(root: &Command, error: clap::Error, mut words: Vec<OsString>) -> clap::Error {
    let (command, rest) = addressed(root, &words);
    if error.get(ContextKind::InvalidSubcommand) != Some(&ContextValue::String("help".into()))
        || words.get(rest).is_none_or(|word| word != "help")
    {
        return suggestions::correct(command, error);
    }
    words.remove(rest);
    words.push("--help".into());
    match Args::command().try_get_matches_from(&words) {
        Ok(_) => error,
        Err(error) => explain(root, error, words),
    }
}

/// Returns the innermost subcommand that `words` name, and the index of the first word that is not its name or an option.
fn addressed<'a>(root: &'a Command, words: &[OsString]) -> (&'a Command, usize) {
    let mut command = root;
    let mut at = 1;
    while let Some(word) = words.get(at).and_then(|word| word.to_str()) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if let Some(long) = word.strip_prefix("--") {
            let option = command.get_arguments().find(|option| option.get_long() == Some(long));
            at += usize::from(option.is_some_and(|option| option.get_action().takes_values()));
        } else if !word.starts_with('-') {
            break;
        }
        at += 1;
    }
    (command, at)
}
