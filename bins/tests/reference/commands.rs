//! The reference for commands and options, from the help that clap prints for each program.

use std::{collections::BTreeMap, process::Stdio};

use super::{markdown, table};
use crate::{generated, help::PROGRAMS, support::cluster::program};

#[test]
fn the_page_is_current() {
    for (name, executable) in PROGRAMS {
        let text = describe(executable, &[name], &[], &mut BTreeMap::new());
        generated::check("docs/reference/commands.md", name, &text);
    }
}

/// A parsed help page.
struct Help<'a> {
    about: &'a str,
    usage: &'a str,
    sections: Vec<(&'a str, Vec<Entry<'a>>)>,
    /// The examples and any text after them.
    epilogue: String,
}

/// A command, an argument or an option.
struct Entry<'a> {
    name: &'a str,
    description: String,
}

impl<'a> Help<'a> {
    /// Parses a page whose lines are not wrapped.
    fn parse(text: &'a str) -> Self {
        let (about, rest) = text.split_once("Usage: ").unwrap();
        let (usage, rest) = rest.split_once("\n\n").unwrap();
        let is_heading = |line: &str| line.ends_with(':') && !line.starts_with("Example");
        let mut sections: Vec<(&str, Vec<Entry>)> = Vec::new();
        let mut lines = rest.lines().peekable();
        while let Some(line) =
            lines.next_if(|line| line.is_empty() || line.starts_with(' ') || is_heading(line))
        {
            let content = line.trim();
            match line.len() - line.trim_start().len() {
                _ if content.is_empty() => {}
                0 => sections.push((content.trim_end_matches(':'), Vec::new())),
                2 | 6 => {
                    let (name, description) = content.split_once("  ").unwrap_or((content, ""));
                    let (_, entries) = sections.last_mut().unwrap();
                    entries.push(Entry { name, description: description.trim().into() });
                }
                _ => {
                    let (_, entries) = sections.last_mut().unwrap();
                    entries.last_mut().unwrap().append(content);
                }
            }
        }
        Self { about: about.trim(), usage, sections, epilogue: lines.collect::<Vec<_>>().join("\n") }
    }
}

impl Entry<'_> {
    /// Adds a paragraph, a possible value or a note in brackets to the description.
    fn append(&mut self, line: &str) {
        if !self.description.is_empty() {
            let needs_period = !self.description.ends_with(['.', ':']) && !line.starts_with('[');
            self.description += if needs_period { ". " } else { " " };
        }
        match line.strip_prefix("- ").and_then(|value| value.split_once(':')) {
            Some((value, meaning)) => self.description += &format!("`{value}`: {}", meaning.trim()),
            None => self.description += line,
        }
    }
}

/// Describes the command `path` and its subcommands, without the options that its parents have listed. `groups` has a link
/// to the first command that showed each table, which later ones refer to.
fn describe(
    executable: &str,
    path: &[&str],
    inherited: &[&str],
    groups: &mut BTreeMap<String, String>,
) -> String {
    let mut command = program(executable);
    command.args(&path[1..]).arg("--help").env("NO_COLOR", "1").env("COLUMNS", "10000");
    // The width of a terminal on any stream would override COLUMNS.
    let output = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{path:?}");
    let help = Help::parse(str::from_utf8(&output.stdout).unwrap());

    let level = if path.len() > 2 { "####" } else { "###" };
    let about = markdown(help.about);
    let mut page = format!("{level} {}\n\n{about}\n\n```text\n{}\n```\n\n", path.join(" "), help.usage);
    let mut listed = inherited.to_vec();
    let mut subcommands = Vec::new();
    for (heading, entries) in help.sections.iter().filter(|(heading, _)| !heading.starts_with("Aliases")) {
        let mut rows = Vec::new();
        for Entry { name, description } in entries {
            if heading.to_lowercase().ends_with("commands") {
                subcommands.push(*name);
                rows.push([format!("[`{name}`](#{}-{name})", path.join("-")), markdown(description)]);
            } else if !inherited.contains(name) {
                listed.push(name);
                rows.push([format!("`{name}`"), markdown(description)]);
            }
        }
        let is_group = rows.len() > 2 && heading.to_lowercase().contains("options");
        let table = table([heading, "Description"], rows);
        match groups.get(&table).filter(|_| is_group) {
            Some(first) => page += &format!("{heading}: as for {first}.\n\n"),
            None => page += &table,
        }
        groups.entry(table).or_insert_with(|| format!("[`{}`](#{})", path.join(" "), path.join("-")));
    }
    if !help.epilogue.is_empty() {
        page += &format!("```text\n{}\n```\n\n", help.epilogue);
    }
    for name in subcommands {
        page += &describe(executable, &[path, &[name]].concat(), &listed, groups);
    }
    page
}
