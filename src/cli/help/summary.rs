//! The page of `-h`: a command's usage, and as many of its main options as fit on a screen.

use clap::{Arg, Command};

use crate::cli::{args::groups, console::counted, layout::wrap};

/// The height of a standard terminal, less a line for the prompt.
const MAX_LINES: usize = 23;

/// The limits of the page's width.
const MIN_WIDTH: usize = 80;
const MAX_WIDTH: usize = 100;

/// Width beyond which a label has its description on the next line.
const MAX_LABEL: usize = 27;

/// The options that come first, for the commands that have many. Otherwise, those without a heading do.
const MAIN_OPTIONS: &[(&str, &[&str])] = &[
    ("dml train", &["target", "effort", "model", "without", "time-limit", "name"]),
    ("dml tune", &["target", "model", "param", "trials", "without", "name"]),
    ("dml forecast", &["target", "time", "horizon", "series", "future", "output"]),
    ("dml predict", &["output", "keep", "explain", "interval", "threshold"]),
    ("dml up", &["share", "listen", "workers", "slots", "memory", "in-memory"]),
];

/// A command, an argument or an option, and its description.
type Entry = (String, String);

/// Renders the page of a command that has been built.
pub(super) fn render(command: &Command, terminal_width: Option<usize>) -> String {
    let width = terminal_width.unwrap_or(MIN_WIDTH).clamp(MIN_WIDTH, MAX_WIDTH);
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let section = |heading: &str, entries: &[Entry]| section(command, heading, entries, width);
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    let style = command.get_styles().get_usage();
    let usage = hang(usage.trim_start_matches("Usage: "), "Usage: ".len(), width);
    let mut start = vec![wrap(&about, width), format!("{style}Usage:{style:#} {usage}")];
    start.extend(commands(command, name, width));
    start.extend(section("Arguments", &Vec::from_iter(command.get_positionals().map(argument))));

    let options = options(command, name);
    let page = |shown: usize| {
        let more = match options.len() - shown {
            0 => " and the global options, such as --json and --wide".into(),
            hidden => format!(", {} and the global options", counted(hidden as u64, "more option")),
        };
        let footer = format!("See `{name} --help` for details{more}.");
        let mut parts = start.clone();
        parts.extend(section("Options", &options[..shown]));
        parts.extend(example(command).filter(|line| line.chars().count() <= width));
        parts.push(wrap(&footer, width));
        parts.join("\n\n")
    };
    (1..=options.len())
        .rev()
        .map(page)
        .find(|page| page.lines().count() <= MAX_LINES)
        .unwrap_or_else(|| page(0))
}

/// Describes the ungrouped subcommands, or else the first group, and lists the other groups by name only.
fn commands(command: &Command, name: &str, width: usize) -> Vec<String> {
    let groups = groups::of(name);
    let ungrouped = groups::ungrouped(command, groups);
    let ((heading, described), listed) = match groups.split_first() {
        Some((first, rest)) if ungrouped.is_empty() => (*first, rest),
        Some(_) | None => (("Commands", ungrouped.as_slice()), groups),
    };
    let entry = |command: &Command| {
        (command.get_name().to_string(), command.get_about().map(ToString::to_string).unwrap_or_default())
    };
    let entries =
        Vec::from_iter(described.iter().filter_map(|name| command.find_subcommand(name)).map(entry));
    let style = command.get_styles().get_header();
    let listed = listed.iter().map(|(heading, names)| (heading.trim_end_matches(" commands"), names));
    let indent = listed.clone().map(|(heading, _)| heading.len() + 2).max().unwrap_or(0);
    let lines = listed.map(|(heading, names)| {
        let names = hang(&names.join(", "), indent, width);
        format!("{style}{heading}:{style:#}{:gap$}{names}", "", gap = indent - heading.len() - 1)
    });
    let lines = Vec::from_iter(lines).join("\n");
    section(command, heading, &entries, width)
        .into_iter()
        .chain((!lines.is_empty()).then_some(lines))
        .collect()
}

/// Returns the command's own options, the most important first.
fn options(command: &Command, name: &str) -> Vec<Entry> {
    let main = MAIN_OPTIONS.iter().find(|(path, _)| *path == name).map_or(&[][..], |(_, options)| options);
    let is_own = |option: &&Arg| {
        let is_builtin = matches!(option.get_long(), Some("help" | "version"));
        !(is_builtin || option.is_positional() || option.is_global_set() || option.is_hide_set())
    };
    let mut options = Vec::from_iter(command.get_arguments().filter(is_own));
    options.sort_by_key(|option| {
        let rank = main.iter().position(|long| option.get_long() == Some(long)).unwrap_or(main.len());
        (!option.is_required_set(), rank, option.get_help_heading().is_some())
    });
    options.into_iter().map(argument).collect()
}

fn argument(argument: &Arg) -> Entry {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values =
            Vec::from_iter(values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()));
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            help += &format!(" [values: {}]", values.join(", "));
        }
        if let [default] = argument.get_default_values() {
            help += &format!(" [default: {}]", default.display());
        }
    }
    (format!("{short}{argument}"), help)
}

/// Returns the first example of the full page, without its comment.
fn example(command: &Command) -> Option<String> {
    let examples = command.get_after_help().filter(|_| !command.has_subcommands())?.to_string();
    let line = examples.lines().map(str::trim).find(|line| line.starts_with("dml "))?;
    let line = line.split("  ").next().filter(|line| !line.ends_with('\\'))?;
    Some(format!("Example: {line}"))
}

fn section(command: &Command, heading: &str, entries: &[Entry], width: usize) -> Option<String> {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let lengths = entries.iter().map(|(label, _)| label.chars().count());
    let indent = lengths.filter(|length| *length <= MAX_LABEL).max().unwrap_or(0) + 4;
    let lines = entries.iter().map(|(label, help)| {
        let gap = match indent.checked_sub(label.chars().count() + 2) {
            Some(spaces @ 2..) => " ".repeat(spaces),
            Some(_) | None => format!("\n{:indent$}", ""),
        };
        format!("\n  {literal}{label}{literal:#}{gap}{}", hang(help, indent, width))
    });
    (!entries.is_empty()).then(|| format!("{header}{heading}:{header:#}{}", String::from_iter(lines)))
}

/// Wraps a text that starts at the column `indent`.
fn hang(text: &str, indent: usize, width: usize) -> String {
    wrap(text, width - indent).replace('\n', &format!("\n{:indent$}", ""))
}
