#!/usr/bin/env bash
# Installs the programs as a user would, from a git URL and from packaged crates, and trains a model with each installation
# outside the checkout: `bash tests/install/run.sh`. Tests the current commit, not uncommitted changes.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"

# All builds use one profile and share their dependencies. This tests packaging, so nothing needs optimizing.
source "$root/tests/unoptimized.sh"
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_RELEASE_STRIP=true

# Trains a model with the programs installed in directory $1: first with `dml` alone, then on a db node and a worker.
try_out() {
    local bin=$1/bin
    [[ $(ls "$bin" | xargs) == "db dml worker" ]]
    mkdir "$1/home"
    cd "$1/home"
    "$bin/dml" dataset add --example penguins
    "$bin/dml" train penguins --target species --model logistic
    "$bin/dml" predict penguins-species penguins -o predictions.csv
    [[ $(wc -l <predictions.csv) == 345 ]]

    "$bin/db" --log warn --listen 127.0.0.1:7451 &
    "$bin/worker" --log warn --listen 127.0.0.1:7450 --join 127.0.0.1:7451 &
    local dml=("$bin/dml" --cluster http://127.0.0.1:7450)
    timeout 30 sh -c 'until "$@" dataset ls >/dev/null 2>&1; do sleep 0.1; done' sh "${dml[@]}"
    "${dml[@]}" dataset add --example houses
    "${dml[@]}" train houses --target price --model ridge
    kill $(jobs -p)
    wait
    cd "$work"
}

echo "== package the crates into a local registry"
git clone --quiet "$root" repository
(
    cd repository
    cargo vendor --quiet --locked --versioned-dirs "$work/registry" >/dev/null
    cargo package --quiet --workspace --locked --no-verify \
        --exclude=dml-{core-unit-tests,features,python}
)
for crate in target/package/*.crate; do
    tar -xzf "$crate" -C registry
    printf '{"files":{},"package":"%s"}' "$(sha256sum "$crate" | cut -d' ' -f1)" \
        >"registry/$(basename "$crate" .crate)/.cargo-checksum.json"
done
registry=(--config 'source.crates-io.replace-with="local"' --config "source.local.directory=\"$work/registry\"")

echo "== install from a git URL"
cargo install "${registry[@]}" --root "$work/from-git" --locked --git "file://$work/repository"
rm -rf repository
try_out "$work/from-git"

echo "== install from the packaged crates"
cargo install "${registry[@]}" --root "$work/from-crates" --locked dml
try_out "$work/from-crates"

echo "== depend on the packaged libraries without the programs"
cargo new --quiet --vcs none consumer
cd consumer
printf 'dml = { version = "*", default-features = false }\ndml-core = "*"\n' >>Cargo.toml
cp ../registry/dml-core-*/examples/building_blocks.rs src/main.rs
cargo run "${registry[@]}" --release
if grep -E '^name = "(dml-program|clap_complete|comfy-table|indicatif)"' Cargo.lock; then
    echo "the library alone must not depend on the programs' crates" >&2
    exit 1
fi
