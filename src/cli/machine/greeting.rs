//! The message with which a machine starts to serve.

use std::path::Path;

use dml_net::{Client, view::MachineRole};
use serde_json::json;

use super::{
    invite::{self, MEMBER_WARNING},
    sign_in,
};
use crate::cli::{
    args::INVITATION_LIFETIME,
    console::Console,
    error::CliError,
    saved_cluster::{self, Machine},
};

/// The way in which a machine has started.
pub(super) enum Greeting {
    Shared,
    /// `members` counts this machine, if it is one.
    Joined {
        members: usize,
    },
    Restarted,
}

impl Greeting {
    pub(super) async fn print(
        self,
        console: &Console,
        data: &Path,
        machine: &Machine,
        client: &Client,
        url: &str,
        link: &str,
    ) -> Result<(), CliError> {
        let role = machine.role;
        saved_cluster::ignore_in_git(data);
        let mut document = json!({ "url": url, "data": data, "role": role, "local_console": link });
        let mut text = format!("serving {url} as a {} of the cluster; press Ctrl-C to stop", role.name());
        match self {
            Self::Shared if !console.shows_secrets() => text += "\n\nTo add a machine, run `dml invite`.",
            Self::Shared => {
                let cluster = saved_cluster::cluster_id(data)?;
                let invitation =
                    invite::create(client, cluster, Some(machine), MachineRole::Member, INVITATION_LIFETIME)
                        .await?;
                text += &format!(
                    "\n\nTo add a machine, run this on it within {INVITATION_LIFETIME}. `dml invite` prints another.\n\
                     {MEMBER_WARNING}\n\n  {}",
                    invite::command(&invitation),
                );
                document["invitation"] = invitation.reveal().into();
                // This link is for scripts, because a browser would need the CA.
                if console.json {
                    document["console"] = sign_in::link(client, url).await?.into();
                }
            }
            Self::Joined { members } => {
                text += "\nAfter a restart, `dml up` returns this machine to the cluster.\nTo start it at every login, run `dml up --at-login`.";
                if role == MachineRole::Member && members == 2 {
                    text += "\n\nTwo members protect the data. But with either one down, the registry, deployments\n\
                             and workflows cannot change: add a third with `dml invite`.";
                }
            }
            Self::Restarted => {}
        }
        console.show(&document, || format!("{text}\n\n{}", describe_link(console, link)))
    }
}

pub(super) fn describe_link(console: &Console, link: &str) -> String {
    if !console.shows_secrets() {
        return "The link to the console is a secret. To see it, run `dml up` in a terminal.".into();
    }
    format!("This link opens the console on this machine, with its rights. Keep it to yourself.\n\n  {link}")
}
