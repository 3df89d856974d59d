# Sourced by the tests of packaging: turns optimization off in the release profile.
# The first variable also reaches C code. The flags also reach the packages that have a level of their own in Cargo.toml.
export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 RUSTFLAGS="-C opt-level=0 -C debug-assertions=off"
