//! The example `own_program`, which has a custom algorithm, in a cluster of machines that lack it.

use std::{fs, path::Path, process::Command};

use crate::support::{clean, cluster::DML, machine::Machine};

fn example() -> Command {
    let mut command = Command::new(Path::new(DML).with_file_name("examples").join("own_program"));
    clean(&mut command).env("DML_LISTEN", "127.0.0.1:0");
    command
}

#[test]
#[ignore = "needs the example, which `cargo build --workspace --examples` builds"]
fn it_joins_a_shared_cluster_trains_there_and_predicts_from_the_file() {
    assert!(include_str!("../../examples/own_program.rs").lines().count() < 60);
    let mut stock = Machine::local();
    stock.serve("up --share");
    let mut own = Machine::new(example);
    own.serve(&stock.ok("invite"));
    own.wait_for_nodes(2, 2);

    let squares: String = (0..100).map(|side| format!("{side}.5,{}\n", side * side)).collect();
    fs::write(own.path("squares.csv"), format!("side,area\n{squares}")).unwrap();
    fs::write(own.path("new.csv"), "side\n3.4\n40.7\n500\n").unwrap();
    let nearest = "prediction\n9.0\n1600.0\n9801.0\n";
    // The other worker would fail any of these jobs that it got.
    own.ok("train squares.csv --target area --model nearest_row --folds 10 --name areas");
    assert_eq!(own.ok("predict areas new.csv"), nearest);
    own.ok("model download areas -o areas.dml");
    stock.refuses("train squares --target area --model nearest_row", "nearest_row");
    assert_eq!(stock.json("training show areas")["state"], "succeeded");

    // The other worker lacks one member of this ensemble, which is not the best.
    let rows: String = (0..100).map(|x| format!("{x}.5,{}\n", 3 * x)).collect();
    fs::write(own.path("line.csv"), format!("x,y\n{rows}")).unwrap();
    own.ok("train line.csv --target y --model nearest_row --model linear --ensemble averaging --name both");
    let degraded = stock.command("predict both line -o degraded.csv").output().unwrap();
    let summary = String::from_utf8(degraded.stderr).unwrap();
    assert!(summary.contains("with 1 of the 2 models of both"), "{summary}");

    own.process = None;
    stock.process = None;
    assert_eq!(own.ok("predict areas.dml new.csv"), nearest);
    stock.refuses(&format!("predict {} new.csv", own.path("areas.dml").display()), "nearest_row");
}
