#!/usr/bin/env bash
# Upgrades a cluster of each release to this version, one node at a time and under load: `bash tests/upgrade/run.sh`.
# Needs the full git history. Each release's programs are built once, and kept in target/releases/VERSION.
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/tools.sh

DML_RELEASES=$(realpath -m "${CARGO_TARGET_DIR:-target}")/releases
export DML_RELEASES
while read -r -u 3 version commit; do
    release=$DML_RELEASES/$version
    [[ ! -x $release/db || ! -x $release/worker ]] || continue
    mkdir -p "$release/source"
    # The releases share their dependencies. Current file times make Cargo compile each release's own crates.
    git archive "$commit" | tar -x --touch -C "$release/source"
    # The load is light, so nothing needs optimizing.
    cargo build --locked --manifest-path "$release/source/Cargo.toml" --target-dir "$DML_RELEASES/target" \
        --config profile.dev.opt-level=0 --config 'profile.dev.package."*".opt-level=0' --workspace --bin db --bin worker
    cp "$DML_RELEASES"/target/debug/{db,worker} "$release"
    rm -r "$release/source"
done 3<tests/compat/releases.txt
rm -rf "$DML_RELEASES/target"
run_tests --test programs ledger::upgrade:: -- --ignored
