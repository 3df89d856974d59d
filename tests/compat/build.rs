//! Makes a module of each example of release 0.1.0, so that they are linked once.
//!
//! `#[path]` would leave their `main` functions private, and `include!` rejects their inner attributes.

use std::{env, fs, path::Path};

const EXAMPLES: [&str; 5] = ["embed_worker", "local_cluster", "own_learner", "pipeline_pattern", "simulate"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=release/examples");
    let mut modules = String::new();
    let mut entries = String::new();
    for name in EXAMPLES {
        let source = fs::read_to_string(format!("release/examples/{name}.rs"))?;
        let run =
            "pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }";
        modules += &format!("mod {name} {{\n{source}\n{run}\n}}\n");
        entries += &format!("({name:?}, {name}::run), ");
    }
    let table = format!("const EXAMPLES: &[(&str, fn() -> std::process::ExitCode)] = &[{entries}];\n");
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("examples.rs"), modules + &table)?)
}
