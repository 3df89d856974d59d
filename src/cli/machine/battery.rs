//! Pauses a machine's worker while it runs on battery.

use std::{env, fs, path::Path, time::Duration};

use dml_net::{
    Client, Worker,
    view::{MachineRole, Role},
    worker::PAUSED_LABEL,
};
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

/// The time that a command spends on its warning if the cluster does not respond.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Tells the user that work will wait, if all machines are paused or off.
pub(crate) async fn warn_if_nobody_works(console: &Console, client: &Client) {
    let Ok(Ok(mut workers)) = timeout(LISTING_TIMEOUT, client.list_nodes()).await else { return };
    workers.retain(|node| node.node.role == Role::Worker && node.active);
    let paused = workers.iter().filter_map(|worker| worker.resources.as_ref());
    let paused = paused.filter(|resources| resources.labels.contains(PAUSED_LABEL)).count();
    if paused > 0 && paused == workers.len() {
        console.eprint(&format!(
            "warning: jobs wait, because every running machine is on battery; choose one, and {REMEDY}"
        ));
    }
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
    use super::*;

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
