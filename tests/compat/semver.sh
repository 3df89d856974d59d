#!/usr/bin/env bash
# Compares the stable crates with each release using cargo-semver-checks: `bash tests/compat/semver.sh [VERSION…]`.
# Needs python3 and the full git history. Checks the working tree, including uncommitted changes.
set -euo pipefail
crates=(dml dml-core dml-store dml-compute dml-net dml-net-client dml-net-db dml-net-transport dml-net-protocol)

root=$(cd "$(dirname "$0")/../.." && pwd)
cd "$root"
target=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$target/semver"
cache=$(cd "$target/semver" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

releases=$(<tests/compat/releases.txt)
if (($#)); then
    releases=$(for version; do
        grep "^$version " <<<"$releases" || { echo "unknown release: $version" >&2 && exit 2; }
    done)
fi

PATH=$PATH:$cache/tools/bin
if ! command -v cargo-semver-checks >/dev/null; then
    # An unoptimized build compiles several times faster, and is fast enough for these crates.
    cargo install --locked --debug --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false \
        --version 0.51.0 --root "$cache/tools" cargo-semver-checks
fi

# Writes the rustdoc JSON of each library in the tar archive on standard input to a new directory:
# `document DIRECTORY [SED_SCRIPT]`. The script edits the Rust files first.
document() {
    rm -rf "$work/tree" "$cache/build/doc"
    mkdir -p "$work/tree" "$(dirname "$1")"
    # The trees share their dependencies. Current file times make Cargo analyze each tree's own crates.
    tar -x --touch -C "$work/tree"
    [[ -z ${2:-} ]] || find "$work/tree" -name '*.rs' -exec sed -i "$2" {} +
    RUSTC_BOOTSTRAP=1 \
        RUSTDOCFLAGS='-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow' \
        cargo doc --locked --manifest-path "$work/tree/Cargo.toml" --target-dir "$cache/build" \
        --no-deps --lib --workspace --exclude dml-compat --exclude dml-python
    mv "$cache/build/doc" "$1"
}

# Programs that use a hidden item still compile, but the tool reports it as removed, and rustdoc omits its auto traits.
git ls-files -z --cached --others --exclude-standard |
    tar -c --null --ignore-failed-read --files-from - | document "$work/current" 's/#\[doc(hidden)\]//'
python3 tests/compat/freeze/merge.py "$work/current" "${crates[@]}" >"$work/current.json"

# Both sides of a comparison must come from the same version of rustdoc.
toolchain=$(rustdoc --version | sha256sum | cut -c1-12)
status=0
while read -r -u 3 version commit; do
    echo "== release $version"
    baseline=$cache/$toolchain/$commit
    [[ -d $baseline ]] || git archive "$commit" | document "$baseline"
    python3 tests/compat/freeze/merge.py "$baseline" "${crates[@]}" >"$work/baseline.json"
    cargo semver-checks --baseline-rustdoc "$work/baseline.json" --current-rustdoc "$work/current.json" \
        --release-type minor || status=1
done 3<<<"$releases"
exit $status
