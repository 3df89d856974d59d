#!/usr/bin/env bash
# Tests that Cargo's wrappers in the gate report what `cargo clippy`, `cargo doc` and `cargo test` would.
set -euo pipefail
ci=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
export CARGO_TARGET_DIR=$work/target RUSTC_WORKSPACE_WRAPPER=$ci/lint DML_DOC_DIR=$work/doc

# [MANIFEST=LINES] expect_error MESSAGE PACKAGE SOURCE CARGO_ARGUMENT…
expect_error() {
    cargo new --quiet --vcs none --lib "$2"
    echo "$3" >"$2/src/lib.rs"
    echo "${MANIFEST:-}" >>"$2/Cargo.toml"
    if (cd "$2" && cargo "${@:4}") &>output || ! grep -q "$1" output; then
        cat output
        echo "expected the error: $1" >&2
        exit 1
    fi
}

expect_error 'never used' warning 'fn unused() {}' build
expect_error needless_return lint 'pub fn one() -> u8 { return 1; }' build --tests
MANIFEST=$'[lib]\ntest = false' expect_error needless_return untested 'pub fn one() -> u8 { return 1; }' build
RUSTDOC=$ci/rustdoc expect_error 'unresolved link' link '//! [Missing]' test --doc
for pair in dml:tests dml-core:compute-tests; do
    expect_error '1 failed' "${pair%:*}" '#[test] fn fails() { panic!() }' \
        test --config "target.'cfg(unix)'.runner = ['$ci/test-runner', '${pair#*:}']"
done
