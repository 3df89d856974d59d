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
    saved_cluster::{self, CA, Machine},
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
    ) -> Result<(), CliError> {
        let role = machine.role;
        let mut document = json!({ "url": url, "data": data, "role": role });
        let mut text = format!("serving {url} as a {} of the cluster; press Ctrl-C to stop", role.name());
        match self {
            Self::Shared => {
                let cluster = saved_cluster::cluster_id(data)?;
                let invitation =
                    invite::create(client, cluster, Some(machine), MachineRole::Member, INVITATION_LIFETIME)
                        .await?;
                let link = sign_in::link(client, url).await?;
                text += &format!(
                    "\n\nTo add a machine, run this on it within {INVITATION_LIFETIME}. `dml invite` prints another.\n\
                     {MEMBER_WARNING}\n\n  {}\n\n\
                     This link signs in to the console for {}. Your browser warns until it trusts\n{}.\n\n  {link}",
                    invite::command(&invitation),
                    sign_in::LIFETIME,
                    saved_cluster::directory(data).join(CA).display(),
                );
                document["invitation"] = invitation.reveal().into();
                document["console"] = link.into();
            }
            Self::Joined { members } => {
                text += "\nAfter a restart, `dml up` returns this machine to the cluster.";
                if role == MachineRole::Member && members == 2 {
                    text += "\n\nTwo members protect the data. But with either one down, the registry, deployments\n\
                             and workflows cannot change: add a third with `dml invite`.";
                }
            }
            Self::Restarted => {}
        }
        console.show(&document, || text)
    }
}
