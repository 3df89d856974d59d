#!/usr/bin/env bash
# Runs the README's Rust example in a new crate that depends on a git URL: `bash tests/install/library.sh`. Tests the
# current commit, not uncommitted changes.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_DEBUG=false

# Prints the README's code block in language $1.
block() { sed -n '/^```'"$1"'$/,/^```$/{/^```/!p}' "$work/repository/README.md"; }

git clone --quiet "$root" repository
cargo new --quiet --vcs none consumer
cd consumer
block toml | sed "s|\"URL\"|\"file://$work/repository\"|" >>Cargo.toml
block rust >src/main.rs
cp -r ../repository/data .
cargo run
[[ -s penguins.dml ]]
# Cargo.lock also lists optional dependencies that are not built.
tree=$(cargo tree --prefix none)
if grep '^tokio ' <<<"$tree"; then
    echo "the example must not depend on tokio" >&2
    exit 1
fi
