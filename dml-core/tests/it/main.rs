//! The integration tests of this crate. They share one binary, which is linked once and runs them side by side.

mod changes;
mod cluster;
mod machines;
mod membership;
mod serving;
mod simulation;
mod workflows;

/// Runs about 25% more seeds in the same time than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}
