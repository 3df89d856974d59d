//! The program `dml`.

#[global_allocator]
static ALLOCATOR: dml::Allocator = dml::Allocator;

fn main() -> std::process::ExitCode {
    dml::Program::new().run_dml()
}
