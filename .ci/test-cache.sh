#!/usr/bin/env bash
# Tests cache.sh and Cargo's wrappers on a small project: with a warm cache, each fresh clone must get the result that
# `cargo test`, `cargo clippy` and `cargo doc` would give without one.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
source "$root/.ci/tools.sh"
work=$(realpath "$(mktemp -d)")
trap 'rm -rf "$work"' EXIT
export DML_CI_CACHE=$work/cache DML_DOC_DIR=$work/doc
unset DML_CI_CACHE_MIB
built=$DML_CI_CACHE/target/debug

cargo new --quiet --vcs git --lib --name dml "$work/origin"
cd "$work/origin"
cp -r "$root/.ci" .
mkdir tests examples
cp "$root/tests/offline_aws.sh" tests
echo 'pub mod answer; #[test] fn answers() { assert_eq!(answer::ANSWER, 42); }' >src/lib.rs
echo 'fn main() {}' >examples/example.rs
for answer in 41 42; do
    echo "pub const ANSWER: u8 = $answer;" >src/answer.rs
    git add .
    git -c user.name=test -c user.email=test@localhost -c commit.gpgsign=false commit --quiet --message "$answer"
done

# Enters a fresh clone of a commit, at a new path.
clone() {
    cd "$(mktemp -d -p "$work")"
    git clone --quiet "$work/origin" .
    git checkout --quiet "${1:-HEAD}"
}

fail() { cat "$work/output" && echo "line ${BASH_LINENO[-2]}: $1" >&2 && exit 1; }

# expect passes|fails PATTERN COMMAND…
expect() {
    set +e
    (set -e && "${@:3}") &>"$work/output"
    local status=$? result=passes
    set -e
    ((status == 0)) || result=fails
    [[ $result == "$1" ]] && grep -q -- "$2" "$work/output" || fail "expected a command that $1 with '$2'"
}

clone
expect passes Compiling .ci/cargo test
[[ -f Cargo.lock && ! -e target ]] || fail "the checkout must get the lock file, and no build"

# Builds are reused, and tests run again.
clone
expect passes '1 passed' .ci/cargo test
if grep -q Compiling "$work/output"; then fail "an unchanged clone was compiled"; fi

# An older commit, even if its files are older than the build and have the same size.
clone HEAD~
touch --date 2001-01-01 src/*
expect fails '1 failed' .ci/cargo test
expect fails '1 failed' .ci/cargo test
clone
expect passes '1 passed' .ci/cargo test

# Added and deleted files.
echo '#[test] fn added() { panic!() }' >tests/added.rs
expect fails '1 failed' .ci/cargo test
clone
rm examples/example.rs
[[ -x $built/examples/example ]] || fail "the example is missing"
expect passes '1 passed' .ci/cargo test
[[ ! -e $built/examples/example ]] || fail "a deleted example can still run"
rm src/answer.rs
expect fails 'file not found for module' .ci/cargo test

# A build from before the clock was set back.
clone
expect passes '1 passed' .ci/cargo test
find "$built" -exec touch --date tomorrow {} +
clone HEAD~
expect fails '1 failed' .ci/cargo test

# Warnings fail the gate, also if daily work has already compiled the code.
clone
echo 'fn unused() {}' >src/lib.rs
expect passes 'never used' .ci/cargo build
expect fails 'never used' deny_warnings .ci/cargo build
echo 'pub fn one() -> u8 { return 1; }' >src/lib.rs
expect fails needless_return deny_warnings .ci/cargo build --tests
printf '[lib]\ntest = false\n' >>Cargo.toml
echo >>src/lib.rs
expect fails needless_return deny_warnings .ci/cargo build
printf '#!/bin/sh\nexec "$@"\n' >.ci/rustc
expect passes Compiling deny_warnings .ci/cargo build

clone
echo '//! [Missing]' >src/lib.rs
RUSTDOC=$root/.ci/rustdoc expect fails 'unresolved link' .ci/cargo test --doc

# Each test binary runs in one of the two steps.
for pair in dml:tests dml-core:compute-tests; do
    clone HEAD~
    sed -i "s/^name = .*/name = \"${pair%:*}\"/" Cargo.toml
    expect fails '1 failed' .ci/cargo test --config "target.'cfg(unix)'.runner = ['$root/.ci/test-runner', '${pair#*:}']"
done

# The size is bounded, and no other directory is emptied.
clone
DML_CI_CACHE_MIB=1 expect passes removing .ci/cargo metadata
[[ ! -e $built ]] || fail "the cache exceeds its limit"
DML_CI_CACHE=$work/origin expect fails 'has other files' .ci/cargo test
DML_CI_CACHE=$PWD/cache expect fails overlaps .ci/cargo test
