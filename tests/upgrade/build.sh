#!/usr/bin/env bash
# Prints a directory with the programs of the latest release. Builds them if they are missing.
set -euo pipefail
cd "$(dirname "$0")/../.."

read -r version commit < <(tail -n 1 tests/compat/releases.txt)
release=$(realpath -m "${CARGO_TARGET_DIR:-target}")/releases/$version
if [[ ! -x $release/dml ]]; then
    # The load is light, so nothing needs optimizing.
    settings=()
    for profile in profile.dev 'profile.dev.package."*"' profile.dev.package.dml-{core,store,compute}; do
        settings+=("--config=$profile."{opt-level=0,debug=false,codegen-units=16,incremental=false})
    done
    mkdir -p "$release/source"
    git archive "$commit" | tar -x -C "$release/source"
    cargo build --locked --manifest-path "$release/source/Cargo.toml" --target-dir "$release/source/target" "${settings[@]}" \
        --workspace --bin db --bin worker --bin dml
    cp "$release"/source/target/debug/{db,worker,dml} "$release"
    rm -r "$release/source"
fi
echo "$release"
