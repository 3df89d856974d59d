#!/usr/bin/env bash
# Compares build times with those of an earlier commit, in CPU seconds.
#   benches/builds.sh first COMMIT     the README's first command, cold
#   benches/builds.sh both COMMIT      that command and the README's test command
#   benches/builds.sh release COMMIT   a cold release build of `dml`
#   benches/builds.sh db COMMIT        a cold build of a program that embeds a db node
#   benches/builds.sh handler COMMIT   a rebuild of all tests after an edit to one handler
#   benches/builds.sh learner COMMIT   a rebuild of a learner's tests after an edit to it
set -euo pipefail
cd "$(dirname "$0")/.."
measure=${1:?first, both, release, db, handler or learner} baseline=${2:?a commit}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset CARGO_TARGET_DIR CARGO_INCREMENTAL

cpu_seconds() {
    local TIMEFORMAT='%U %S'
    { time "$@" 2>&3; } 3>&2 2>&1 | awk '{ print $1 + $2 }'
}

first() { cd "$1" && cpu_seconds bash -ec "{ $(grep -m1 '^cargo run' README.md); } >&2"; }
both() { cd "$1" && cpu_seconds bash -ec "{ $(grep -E '^cargo (run|test)' README.md); } >&2"; }
release() { cd "$1" && cpu_seconds cargo build --quiet --release -p dml --bin dml; }

db() {
    export CARGO_PROFILE_DEV_DEBUG=0
    local tree=$1 package=dml-net path=dml-net
    [[ -d $tree/dml-net/db ]] && package=dml-net-db path=dml-net/db
    cargo new --quiet --vcs none --name embedder "$tree.app"
    cd "$tree.app"
    cp "$tree/Cargo.lock" .
    cat >>Cargo.toml <<TOML
db = { package = "$package", path = "$tree/$path" }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
TOML
    echo '#[tokio::main] async fn main() { let _ = db::Db::in_memory().unwrap().router(); }' >src/main.rs
    cargo fetch --quiet
    echo "$package: $(cargo tree --prefix none | cut -d' ' -f1,2 | sort -u | wc -l) packages" >&2
    # Cargo does not build a dependency from a git URL incrementally.
    CARGO_INCREMENTAL=0 cpu_seconds cargo build --quiet
    target/debug/embedder
}

handler() {
    export CARGO_PROFILE_DEV_DEBUG=0
    cd "$1"
    cargo test --quiet --workspace --no-run
    grep -rlF '"datasets/{}"' dml-net/src/api | xargs sed -i 's|"datasets/{}"|"./datasets/{}"|'
    cpu_seconds cargo test --quiet --workspace --no-run
}

learner() {
    cd "$1"
    local package=dml-compute
    [[ -d dml-compute/learners ]] && package=dml-compute-learners
    cargo test --quiet -p $package --lib --no-run
    find dml-compute -name decision_tree.rs -exec sed -i '0,/^    fn [a-z_]*(&self.*{$/s//& std::hint::black_box(1);/' {} +
    cpu_seconds cargo test --quiet -p $package --lib --no-run
}

shopt -s inherit_errexit
git archive --prefix new/ HEAD | tar -x -C "$work"
git archive --prefix old/ "$baseline" | tar -x -C "$work"
new=$("$measure" "$work/new")
old=$("$measure" "$work/old")
awk -v new="$new" -v old="$old" 'BEGIN { printf "%.0f s against %.0f s: %.2f\n", new, old, new / old }'
