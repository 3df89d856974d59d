//! Lists subcommands under several headings, where clap has only one.

use clap::Command;

/// Headings, each with the names of its commands.
pub(crate) type Groups = &'static [(&'static str, &'static [&'static str])];

/// The commands of `dml`. A test fails if one is missing.
pub(super) const TOP_LEVEL: Groups = &[
    ("Main commands", &["train", "tune", "forecast", "predict", "deploy", "up"]),
    ("Machine commands", &["invite", "join", "leave"]),
    ("Data commands", &["dataset", "features", "file", "ls", "prune"]),
    ("Experiment commands", &["training", "study", "model"]),
    ("Serving commands", &["registry", "deployment", "task", "prediction"]),
    ("Workflow commands", &["workflow", "run", "lineage"]),
    ("Monitoring commands", &["status", "top", "usage", "logs", "audit"]),
    ("Administration commands", &["cluster", "autoscale", "cert", "token", "quota", "snapshot", "restore"]),
    ("Account commands", &["login", "logout", "whoami"]),
    ("Other commands", &["annotate", "completions", "man"]),
];

pub(super) const MODEL: Groups = &[(
    "Aliases of `dml registry` commands",
    &["register", "registry", "versions", "alias", "rollback", "annotate", "purge", "share"],
)];

pub(super) const CLUSTER: Groups = &[(
    "Aliases of `dml cert` commands",
    &["init", "certify", "renew", "token", "join", "revoke", "revoked"],
)];

/// Returns the groups of a command, given its full name.
pub(crate) fn of(name: &str) -> Groups {
    match name {
        "dml" => TOP_LEVEL,
        "dml model" => MODEL,
        "dml cluster" => CLUSTER,
        _ => &[],
    }
}

/// Returns the names of the subcommands that are in no group.
pub(crate) fn ungrouped(command: &Command, groups: Groups) -> Vec<&str> {
    let names = command.get_subcommands().map(Command::get_name);
    names.filter(|name| !groups.iter().any(|(_, names)| names.contains(name))).collect()
}

/// Provides the attribute `#[command(grouped = …)]`.
pub(super) trait Grouped {
    /// Lists the subcommands by group in the help. Those in no group come first, under "Commands".
    fn grouped(self, groups: Groups) -> Self;
}

impl Grouped for Command {
    fn grouped(self, groups: Groups) -> Self {
        let ungrouped = ungrouped(&self, groups);
        let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
        if !ungrouped.is_empty() {
            template += &section(&self, "Commands", &ungrouped);
        }
        template.extend(groups.iter().map(|(heading, names)| section(&self, heading, names)));
        let style = *self.get_styles().get_header();
        self.help_template(format!("{template}{style}Options:{style:#}\n{{options}}{{after-help}}"))
    }
}

/// Renders one group as the help of a command that has nothing else, so that clap styles and wraps it.
fn section(parent: &Command, heading: &'static str, names: &[&str]) -> String {
    // Padded names align the descriptions of all groups.
    let width = parent.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let entries = names.iter().filter_map(|name| parent.find_subcommand(name)).map(|command| {
        Command::new(format!("{:width$}", command.get_name()))
            .about(command.get_about().cloned().unwrap_or_default())
            .visible_aliases(command.get_visible_aliases().map(String::from))
    });
    let mut group = Command::new("group")
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .subcommand_help_heading(heading)
        .help_template("{all-args}")
        .subcommands(entries);
    format!("{}\n", group.render_help().ansi())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Args;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let dml = Args::command();
        let mut commands: Vec<&str> = dml.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = TOP_LEVEL.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped, "update TOP_LEVEL");
    }
}
