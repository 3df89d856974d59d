//! Runs the examples of release 0.1.0, which `build.rs` collects, until one fails.

use std::process::ExitCode;

include!(concat!(env!("OUT_DIR"), "/examples.rs"));

fn main() -> ExitCode {
    for (name, run) in EXAMPLES {
        println!("-- {name}");
        if run() != ExitCode::SUCCESS {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
