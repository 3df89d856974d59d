//! Machines with their own host names and clocks, on a network that leads nowhere else, so that discovery can be on.

use std::{
    fs,
    path::Path,
    sync::{MutexGuard, PoisonError},
};

use super::{CLUSTER_LOCK, network::Network};
use crate::support::{
    checks::until,
    clean,
    cluster::DML,
    machine::{LIMIT, Machine},
};

/// Takes a host name, a hosts file and a command. Lookups must not reach a resolver's Unix socket, which all networks share.
const BOOT: &str =
    r#"hostname "$0" && mount --bind "$1" /etc/hosts && mount -t tmpfs none /run && shift && exec "$@""#;

pub(super) struct Office {
    pub(super) network: Network,
    directory: tempfile::TempDir,
    _lock: MutexGuard<'static, ()>,
}

impl Office {
    /// Machine `n` is called `pc-n`, and has the address 10.1.0.`10 + n`.
    pub(super) fn new(machines: usize) -> Self {
        let lock = CLUSTER_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let network = Network::new(machines).unwrap();
        network.disconnect_test();
        let office = Self { network, directory: tempfile::tempdir().unwrap(), _lock: lock };
        office.set_hosts("");
        for number in 0..machines {
            office.network.set_address(number, Some(&format!("10.1.0.{}", 10 + number)));
            office.set_clock(number, "+0");
        }
        office
    }

    pub(super) fn machine(&self, number: usize) -> Machine<'_> {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        assert!(Path::new(&library).exists(), "libfaketime is missing");
        Machine::new(move || {
            let mut command = self.network.command(number, "unshare");
            clean(&mut command).env_remove("DML_NO_DISCOVERY");
            command.args(["--uts", "--mount", "sh", "-c", BOOT, &format!("pc-{number}")]);
            command.arg(self.directory.path().join("hosts"));
            command.args(["env", &format!("LD_PRELOAD={library}"), DML]);
            command.env("FAKETIME_TIMESTAMP_FILE", self.directory.path().join(format!("clock-{number}")));
            command.envs(
                ["FAKETIME_DONT_FAKE_MONOTONIC", "FAKETIME_CACHE_DURATION", "NO_FAKE_STAT"]
                    .map(|name| (name, "1")),
            );
            command
        })
    }

    /// Sets the names that all machines resolve.
    pub(super) fn set_hosts(&self, lines: &str) {
        fs::write(self.directory.path().join("hosts"), lines).unwrap();
    }

    pub(super) fn set_clock(&self, number: usize, offset: &str) {
        let new = self.directory.path().join("clock");
        fs::write(&new, format!("{offset}\n")).unwrap();
        fs::rename(&new, new.with_file_name(format!("clock-{number}"))).unwrap();
    }
}

/// Waits until `observer` lists this many active nodes whose addresses start with `prefix`.
pub(super) fn wait_for_nodes_at(observer: &Machine, prefix: &str, count: usize) {
    until(LIMIT, &format!("{count} nodes are active at {prefix}"), || {
        let output = observer.command("cluster --json").output().unwrap();
        let document: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let active = document["items"].as_array().unwrap().iter().filter(|node| node["active"] == true);
        let found = active.filter(|node| node["address"].as_str().is_some_and(|at| at.starts_with(prefix)));
        (found.count() == count).then_some(()).ok_or(document.to_string())
    });
}
