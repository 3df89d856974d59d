//! Finds the options of the running command, so that its remedies name no others.

use std::sync::LazyLock;

use clap::CommandFactory;
use dml_net::protocol::remedies::{Interface, OptionGroup, Syntax};

use crate::cli::args::Args;

/// One flag of each group of options.
const GROUPS: [(&str, OptionGroup); 3] = [
    ("decimal", OptionGroup::Reading),
    ("max-failed", OptionGroup::MaxFailed),
    ("strict-inputs", OptionGroup::StrictInputs),
];

/// The interface of the running command.
pub(crate) static COMMAND: LazyLock<Interface> = LazyLock::new(|| {
    let root = Args::command();
    // The arguments are valid, but some may come from a config file.
    let parsed = root.clone().ignore_errors(true).try_get_matches().unwrap_or_default();
    let mut command = &root;
    let mut matches = &parsed;
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        command = subcommand;
        matches = inner;
    }
    let has_flag = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
    let mut accepted =
        Vec::from_iter(GROUPS.iter().filter(|(flag, _)| has_flag(flag)).map(|(_, group)| *group));
    // A deployment reads its files without an upload.
    if !matches!(parsed.subcommand_name(), Some("deployment" | "task")) {
        accepted.push(OptionGroup::Upload);
    }
    Interface::new(Syntax::Flags, &accepted)
});
