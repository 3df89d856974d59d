//! Machines that someone works at: their priority, their battery and their terminal.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use crate::support::{
    checks::until,
    clean,
    cluster::{DML, Process},
    machine::{LIMIT, Machine},
};

const TRAIN: &str = "train penguins --target species --model logistic --name m";

fn laptop(supplies: &Path) -> Machine<'_> {
    Machine::new(move || {
        let mut command = Command::new(DML);
        clean(&mut command).env("DML_LISTEN", "127.0.0.1:0").env("DML_POWER_SUPPLIES", supplies);
        command
    })
}

fn set_battery(supplies: &Path, status: &str) {
    fs::create_dir_all(supplies.join("BAT0")).unwrap();
    fs::write(supplies.join("BAT0/type"), "Battery").unwrap();
    fs::write(supplies.join("BAT0/status"), status).unwrap();
}

fn wait_for_paused_workers(machine: &Machine, count: usize) {
    until(LIMIT, "the workers are paused", || {
        let nodes = machine.json("cluster")["items"].clone();
        let is_paused = |node: &&Value| node["active"] == true && node.to_string().contains("on-battery");
        let paused = nodes.as_array().unwrap().iter().filter(is_paused).count();
        if paused == count { Ok(()) } else { Err(nodes.to_string()) }
    });
}

fn wait_for_state(machine: &Machine, wanted: &str) {
    until(LIMIT, &format!("the training is {wanted}"), || {
        let state = machine.json("training show m")["state"].clone();
        if state == wanted { Ok(()) } else { Err(state.to_string()) }
    });
}

#[test]
fn machines_on_battery_take_no_work_unless_alone_or_told_to() {
    let supplies = tempfile::tempdir().unwrap();
    set_battery(supplies.path(), "Discharging");
    let [mut first, mut second] = [(); 2].map(|()| laptop(supplies.path()));
    first.ok("dataset add --example penguins");
    first.serve("up --share");
    first.ok("train penguins --target island --model logistic");

    second.serve(&first.ok("invite"));
    second.wait_for_log("takes no new work");
    wait_for_paused_workers(&second, 2);
    let log = fs::File::create(second.path("training")).unwrap();
    let mut training =
        Process(second.command(TRAIN).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    until(LIMIT, "the training exists", || {
        first.ok("training ls --json").contains("\"m\"").then_some(()).ok_or("missing".into())
    });
    // An idle worker would claim it at once.
    std::thread::sleep(std::time::Duration::from_secs(3));
    // A claim from before the pause may hold a lease for a moment. Any progress would rule this state out for good.
    wait_for_state(&first, "queued");
    until(LIMIT, "the command warns", || {
        let printed = fs::read_to_string(second.path("training")).unwrap();
        printed.contains("every running machine is on battery").then_some(()).ok_or(printed)
    });

    second.stop();
    second.serve("up --work-on-battery");
    wait_for_state(&first, "succeeded");
    training.0.wait().unwrap();

    set_battery(supplies.path(), "Charging");
    first.wait_for_log("takes work again");
    second.stop();
    first.ok("train penguins --target sex --model logistic");
}

#[test]
#[ignore = "needs util-linux's script, for a terminal"]
fn a_second_start_shows_the_link_to_the_console_only_on_a_terminal() {
    let mut machine = Machine::local();
    let printed: serde_json::Value = serde_json::from_str(&machine.serve("up --share --json")).unwrap();
    let link = printed["local_console"].as_str().unwrap();
    let mut terminal = Command::new("script");
    clean(&mut terminal).args(["-qec", &format!("{DML} up"), "/dev/null"]).current_dir(machine.path(""));
    assert!(String::from_utf8_lossy(&terminal.output().unwrap().stdout).contains(link));
    assert!(!String::from_utf8_lossy(&machine.command("up").output().unwrap().stderr).contains(link));
}

#[cfg(target_os = "linux")]
#[test]
fn a_shared_machine_computes_at_a_low_priority() {
    let mut machine = Machine::local();
    machine.ok("dataset add --example penguins");
    machine.serve("up --share");
    machine.ok(TRAIN);
    let process = machine.process.as_ref().unwrap().0.id();
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap().flatten();
    let states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    let nice_value = |state: String| state.split(' ').nth(18).unwrap().parse::<i32>().unwrap();
    let units = Vec::from_iter(states.filter(|state| state.contains("(dml-unit)")).map(nice_value));
    let expected = (rustix::process::getpriority_process(None).unwrap() + 10).min(19);
    assert!(!units.is_empty() && units.iter().all(|nice| *nice == expected), "{units:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_closed_terminal_stops_a_member_in_order_unless_that_ignores_it() {
    for (option, stops) in [("--default-signal=HUP", true), ("--ignore-signal=HUP", false)] {
        let mut machine = Machine::new(|| {
            let mut command = Command::new("env");
            clean(&mut command).args([option, DML]).env("DML_LISTEN", "127.0.0.1:0");
            command
        });
        machine.serve("up --share");
        crate::support::signal(&machine.process.as_ref().unwrap().0, rustix::process::Signal::HUP);
        if stops {
            machine.wait_for_exit();
        } else {
            machine.ok("dataset add --example penguins");
            machine.ok(TRAIN);
        }
    }
}
