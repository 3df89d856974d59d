//! Suggestions for an unknown command or option. Clap's go by shared letters, which turns `serve` into `restore`.

use clap::{
    Command,
    error::{ContextKind, ContextValue},
};

/// Words that other tools use, each with what DML calls it. Only those that the command accepts are suggested.
const SYNONYMS: &[(&[&str], &[&str])] = &[
    (&["serve"], &["deploy", "up"]),
    (&["server", "start", "console", "ui"], &["up"]),
    (&["fit"], &["train"]),
    (&["infer", "score"], &["predict"]),
    (&["nodes"], &["cluster"]),
    (&["upload", "create"], &["dataset add", "add", "put"]),
    (&["delete", "remove"], &["rm"]),
    (&["describe", "info"], &["show"]),
    (&["export", "download"], &["get"]),
    (&["--exclude", "--drop", "--ignore"], &["--without"]),
    (&["--algorithm"], &["--model"]),
    (&["--cv"], &["--folds"]),
    (&["--url", "--server"], &["--cluster"]),
    (&["--host", "--port"], &["--listen"]),
];

/// Replaces clap's suggestions with synonyms, or else keeps those that could be typing errors.
pub(super) fn correct(command: &Command, mut error: clap::Error) -> clap::Error {
    let (invalid, suggested) = match error.get(ContextKind::InvalidSubcommand) {
        Some(_) => (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        None => (ContextKind::InvalidArg, ContextKind::SuggestedArg),
    };
    let Some(ContextValue::String(typed)) = error.get(invalid).cloned() else { return error };
    let by_clap = match error.remove(suggested) {
        Some(ContextValue::String(name)) => vec![name],
        Some(ContextValue::Strings(names)) => names,
        Some(_) | None => Vec::new(),
    };
    // Clap adds the option that it suggests to the usage line.
    if !by_clap.is_empty() {
        error.insert(ContextKind::Usage, ContextValue::StyledStr(command.clone().render_usage()));
    }
    let synonyms = SYNONYMS.iter().filter(|(words, _)| words.contains(&typed.as_str()));
    let synonyms = synonyms.flat_map(|(_, names)| names.iter()).filter(|name| accepts(command, name));
    let mut names = Vec::from_iter(synonyms.map(ToString::to_string));
    if names.is_empty() {
        names.extend(by_clap.into_iter().filter(|name| is_similar(&typed, name)));
    }
    if !names.is_empty() {
        error.insert(suggested, ContextValue::Strings(names));
        // The advice to pass the word as a value would compete with the suggestion.
        error.remove(ContextKind::Suggested);
    }
    error
}

fn accepts(command: &Command, name: &str) -> bool {
    match name.strip_prefix("--") {
        Some(long) => command.get_arguments().any(|option| option.get_long() == Some(long)),
        None => name.split(' ').try_fold(command, |command, word| command.find_subcommand(word)).is_some(),
    }
}

/// Returns `true` if one word contains the other, or at most a third of the letters differ.
fn is_similar(typed: &str, name: &str) -> bool {
    let [typed, name] = [typed, name].map(|word| word.trim_start_matches('-'));
    let edits = strsim::damerau_levenshtein(typed, name);
    name.contains(typed) || typed.contains(name) || edits <= (name.len() / 3).max(1)
}
