//! Pauses a machine's worker while it runs on battery.

use std::{env, fs, future::pending, path::Path, pin::pin, time::Duration};

use dml_net::{
    Client, Worker,
    view::{MachineRole, Role},
    worker::PAUSED_LABEL,
};
use futures_util::FutureExt;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::cli::{
    console::Console,
    saved_cluster::{Machine, keys},
};

/// The variable that names a directory to read in place of Linux's list of power supplies, on any system.
const SUPPLIES_VARIABLE: &str = "DML_POWER_SUPPLIES";

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The time that a command waits for the list of nodes before it starts.
const LISTING_HEAD_START: Duration = Duration::from_secs(1);

const REMEDY: &str = "plug it in, or start it with --work-on-battery";

/// Keeps a worker paused for as long as its machine is on battery. Never completes.
pub(super) async fn follow(console: &Console, data: &Path, worker: &Worker, mut was_paused: bool) {
    loop {
        if was_paused {
            console.eprint(&format!("note: this machine takes no new work while it is on battery; {REMEDY}"));
        }
        while should_pause(data).await == was_paused {
            sleep(CHECK_INTERVAL).await;
        }
        was_paused = !was_paused;
        worker.set_paused(was_paused);
        if !was_paused {
            console.eprint("note: this machine takes work again");
        }
    }
}

/// Returns `true` on battery, unless the machine is the only one of its cluster, so that all work is its user's own.
pub(super) async fn should_pause(data: &Path) -> bool {
    let is_alone = || {
        let is_member = Machine::load(data).ok()??.role == MachineRole::Member;
        let machines = keys::machines(data).ok()?;
        Some(
            is_member
                && machines.current().filter(|(_, machine)| machine.role != MachineRole::Client).count() <= 1,
        )
    };
    is_on_battery().await && is_alone() != Some(true)
}

/// Runs a command that starts jobs. Calls `warn` if these will wait, because all machines are paused or off.
///
/// A command that ends before a slow cluster has listed its nodes gets no warning.
pub(crate) async fn warn_if_nobody_works<T>(
    client: &Client,
    warn: impl FnOnce(&str),
    command: impl Future<Output = T>,
) -> T {
    let check = async {
        if are_all_paused(client).await {
            warn(&format!(
                "warning: jobs wait, because every running machine is on battery; choose one, and {REMEDY}"
            ));
        }
    };
    let mut check = pin!(check.fuse());
    // The warning should precede the progress bars, but a slow or unreachable cluster must not delay the command.
    let _ = timeout(LISTING_HEAD_START, &mut check).await;
    tokio::select! {
        outcome = command => outcome,
        never = check.then(|()| pending()) => never,
    }
}

async fn are_all_paused(client: &Client) -> bool {
    let mut workers = client.nodes().await.unwrap_or_default();
    workers.retain(|node| node.role == Role::Worker && node.active);
    let paused = workers.iter().filter_map(|worker| worker.resources.as_ref());
    let paused = paused.filter(|resources| resources.labels.contains(PAUSED_LABEL)).count();
    paused > 0 && paused == workers.len()
}

async fn is_on_battery() -> bool {
    let check = || match env::var_os(SUPPLIES_VARIABLE) {
        Some(directory) => supplies_discharge(Path::new(&directory)),
        None => system_discharges(),
    };
    spawn_blocking(check).await.unwrap_or(false)
}

#[cfg(windows)]
fn system_discharges() -> bool {
    use starship_battery::{Manager, State};
    let Ok(batteries) = Manager::new().and_then(|manager| manager.batteries()) else { return false };
    // Windows reports a critical level as empty.
    batteries.flatten().any(|battery| matches!(battery.state(), State::Discharging | State::Empty))
}

#[cfg(target_os = "macos")]
fn system_discharges() -> bool {
    let report = std::process::Command::new("/usr/bin/pmset").args(["-g", "ps"]).output();
    report
        .is_ok_and(|report| String::from_utf8_lossy(&report.stdout).contains("drawing from 'Battery Power'"))
}

#[cfg(not(any(windows, target_os = "macos")))]
fn system_discharges() -> bool {
    supplies_discharge(Path::new("/sys/class/power_supply"))
}

/// Reads a directory as in the kernel's `sysfs-class-power`.
fn supplies_discharge(directory: &Path) -> bool {
    let mut is_discharging = false;
    for supply in fs::read_dir(directory).into_iter().flatten().flatten() {
        let has =
            |file, value| fs::read_to_string(supply.path().join(file)).is_ok_and(|text| text.trim() == value);
        // This is the battery of a mouse or a headset.
        if has("scope", "Device") {
            continue;
        }
        if has("type", "Battery") {
            is_discharging |= has("status", "Discharging");
        } else if has("online", "1") {
            // A battery also discharges under a load that the charger cannot bear.
            return false;
        }
    }
    is_discharging
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, routing::get};
    use dml_net::Peer;
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_waiting_command_is_warned_although_the_cluster_is_slow() {
        for (delay, command_time) in [(0, 0), (3, 60)] {
            let list_nodes = move || async move {
                sleep(Duration::from_secs(delay)).await;
                Json(json!({ "items": [{
                    "id": "laptop", "role": "worker", "active": true, "state": "active", "slots": 1, "busy": 0,
                    "data": 0, "age_ms": 0, "resources": { "labels": [PAUSED_LABEL] },
                }] }))
            };
            let router = Router::new().route("/v1/nodes", get(list_nodes)).route("/readyz", get("ready"));
            let client = Client::new([Peer::router(router)]);
            let start = Instant::now();
            let command = async {
                assert!(start.elapsed() < Duration::from_secs(2));
                sleep(Duration::from_secs(command_time)).await;
            };
            let mut warning = String::new();
            warn_if_nobody_works(&client, |text| warning.push_str(text), command).await;
            assert!(warning.contains("every running machine is on battery"), "after {delay} s");
        }
    }

    #[test]
    fn only_the_systems_battery_without_a_charger_counts() {
        let supplies = tempfile::tempdir().unwrap();
        let after = |name: &str, files: &[(&str, &str)]| {
            fs::create_dir_all(supplies.path().join(name)).unwrap();
            for (file, value) in files {
                fs::write(supplies.path().join(name).join(file), format!("{value}\n")).unwrap();
            }
            supplies_discharge(supplies.path())
        };
        assert!(!after("mouse", &[("type", "Battery"), ("status", "Discharging"), ("scope", "Device")]));
        assert!(!after("BAT0", &[("type", "Battery"), ("status", "Not charging")]));
        assert!(after("BAT1", &[("type", "Battery"), ("status", "Discharging")]));
        assert!(after("AC", &[("type", "Mains"), ("online", "0")]));
        assert!(!after("AC", &[("online", "1")]));
    }
}
