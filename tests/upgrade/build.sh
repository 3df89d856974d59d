#!/usr/bin/env bash
# Prints a directory with the programs of each release in VERSION/. Builds those that are missing.
set -euo pipefail
cd "$(dirname "$0")/../.."

releases=$(realpath -m "${CARGO_TARGET_DIR:-target}")/releases
# The load is light, so nothing needs optimizing. With equal settings, the releases share their dependencies.
settings=()
for profile in profile.dev 'profile.dev.package."*"' profile.dev.package.dml-{core,store,compute}; do
    settings+=("--config=$profile."{opt-level=0,debug=false,codegen-units=16,incremental=false})
done
while read -r -u 3 version commit; do
    release=$releases/$version
    [[ ! -x $release/dml ]] || continue
    mkdir -p "$release/source"
    # Current file times make Cargo compile each release's own crates.
    git archive "$commit" | tar -x --touch -C "$release/source"
    cargo build --locked --manifest-path "$release/source/Cargo.toml" --target-dir "$releases/target" "${settings[@]}" \
        --workspace --bin db --bin worker --bin dml
    cp "$releases"/target/debug/{db,worker,dml} "$release"
    rm -r "$release/source"
done 3<tests/compat/releases.txt
rm -rf "$releases/target"
echo "$releases"
