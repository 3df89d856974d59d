#!/usr/bin/env bash
# Compares the library crates with each release using cargo-semver-checks: `bash tests/compat/semver.sh`.
# Needs the full git history. Checks the working tree, including uncommitted changes.
set -euo pipefail
# The tool reports what dml-net re-exports from its nested crates as removed. The frozen consumers cover that crate.
crates=(dml dml-core dml-store dml-compute)

root=$(cd "$(dirname "$0")/../.." && pwd)
cd "$root"
target=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$target/semver"
cache=$(cd "$target/semver" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

PATH=$PATH:$cache/tools/bin
if ! command -v cargo-semver-checks >/dev/null; then
    # An unoptimized build compiles several times faster, and is fast enough for these crates.
    cargo install --locked --debug --config 'profile.dev.package."*".opt-level=0' \
        --version 0.51.0 --root "$cache/tools" cargo-semver-checks
fi

mkdir "$work/current"
git ls-files -z --cached --others --exclude-standard |
    tar -c --null --ignore-failed-read --files-from - | tar -x -C "$work/current"

# The tool reports a hidden item as removed, although programs that use it still compile.
find "$work/current" -name '*.rs' -exec sed -i 's/#!\?\[doc(hidden)\]//' {} +

cd "$work/current"
while read -r -u 3 version commit; do
    git -C "$root" archive --prefix "$version/" "$commit" | tar -x -C "$work"
    # dml-compute re-exports `Note` from dml-core, which the tool also takes for a removal.
    find "$work/$version/dml-compute" -name notes.rs -exec sed -i 's/^pub struct Note /#[doc(hidden)] &/' {} +
    CARGO_TARGET_DIR=$cache/build cargo semver-checks --baseline-root "$work/$version" --release-type minor \
        "${crates[@]/#/--package=}"
done 3<"$root/tests/compat/releases.txt"
