//! The machines in the progress and the summary of `dml predict`.

use std::{
    fs::{self, File},
    process::Stdio,
};

use rustix::process::Signal;
use serde_json::Value;

use crate::{
    assistance::start_worker,
    support::{
        checks::until,
        cluster::{DbCluster, TIMEOUT},
        http,
        machine::{Machine, line},
        signal,
    },
};

#[test]
fn a_long_prediction_shows_its_machines() {
    let machine = Machine::local();
    let rows = String::from_iter((0..50).map(|x| format!("{x},{}.5\n", 2 * x + x % 3)));
    fs::write(machine.path("table.csv"), format!("x,y\n{rows}")).unwrap();
    let dbs = DbCluster::<1>::allocate().started();
    let (_api, api) = start_worker(&dbs, &[]);
    machine.ok(&format!("--cluster http://{api} train table.csv --target y --name m --model linear"));

    let mut command =
        machine.command(&format!("--cluster http://{api} predict m table --require-label late"));
    let log = File::create(machine.path("log")).unwrap();
    let running = command.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
    until(3 * TIMEOUT, "the progress is shown", || {
        machine.log().contains("0% done, waiting for a machine").then_some(()).ok_or(machine.log())
    });
    // A worker reports its only work unit with a delay, so the command must not see the end before that.
    signal(&running, Signal::STOP);
    let _late = start_worker(&dbs, &["--label", "late"]);
    until(TIMEOUT, "the work unit is reported", || {
        let timeline: Value = http::get(api, "/v1/timelines/table-y").map_err(|error| error.to_string())?;
        (timeline["spans"][0]["outcome"] == "succeeded").then_some(()).ok_or(timeline.to_string())
    });
    signal(&running, Signal::CONT);
    let output = running.wait_with_output().unwrap();
    let log = machine.log();
    assert!(output.status.success(), "{log}");
    assert_eq!(String::from_utf8(output.stdout).unwrap().lines().count(), 51);
    assert!(line(&log, "used 1 of 2 machines").contains("limited by"), "{log}");
}
