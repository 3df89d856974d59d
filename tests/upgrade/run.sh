#!/usr/bin/env bash
# Upgrades a cluster of release 0.1.0 to this version, one node at a time and under load: `bash tests/upgrade/run.sh`.
# Needs the full git history. The release's programs are built once, in target/release-0.1.0.
set -euo pipefail
release=0f58d66

root=$(cd "$(dirname "$0")/../.." && pwd)
cd "$root"
cache=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release-0.1.0
if [[ ! -x $cache/target/debug/db || ! -x $cache/target/debug/worker ]]; then
    mkdir -p "$cache/source"
    git archive "$release" | tar -x -C "$cache/source"
    cargo build --locked --manifest-path "$cache/source/Cargo.toml" --target-dir "$cache/target" --workspace --bin db --bin worker
fi
DML_RELEASE=$cache/target/debug cargo test --workspace --locked --test programs -- --ignored --exact \
    ledger::upgrade::a_cluster_of_the_release_is_upgraded_one_node_at_a_time
