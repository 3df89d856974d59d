#!/usr/bin/env bash
# Tests the client in Python against a cluster of its own: `bash clients/python/run.sh`. Wants python3 with venv, and PyPI.
set -euo pipefail
. "$(dirname "$0")/../../tests/prepare.sh"
# The package as in the wheel. `cargo test` does not link the extension module, but has compiled all that it shares with the programs.
[[ -n ${DML_BIN:-} ]] || PYO3_NO_PYTHON=1 cargo build --locked --manifest-path "$root/Cargo.toml" --workspace --lib --bins --examples
mkdir "$work/package"
cp -r "$root/clients/python/dml" "$work/package"
cp "$programs/libdml_python.so" "$work/package/dml/_native.abi3.so"
# The environment has the program of DuckDB.
export DML_TEST_URL=http://127.0.0.1:7495 PYTHONPATH=$work/package PATH=$PATH:$venv/bin
VIRTUAL_ENV=$venv cluster "$DML_TEST_URL"
cd "$work"
DML_PROGRAM=$programs/dml "$python" -m pytest -q -p no:cacheprovider "$root/clients/python/tests"

# The frozen tests of release 0.1.0, against the current client without the program. They reuse names, so they need an empty cluster.
mkdir release
export DML_TEST_URL=http://127.0.0.1:7496
work=$work/release cluster "$DML_TEST_URL"
PYTHONPATH=$root/clients/python "$python" -m pytest -q -p no:cacheprovider "$root/tests/compat/release/clients/python/tests"

# Prints one digest of a test file, its fixtures and the pages and notebooks that it reads: `inputs TREE FILE`.
inputs() {
    (cd "$1" && cat "$2" clients/python/tests/conftest.py $(grep -oE '[a-z/-]+/[A-Za-z-]+\.(md|ipynb)' "$2") | sha256sum)
}

# The frozen tests of the later releases. A file is left out if it has already run with the same inputs.
declare -A has_run
port=7497
for tree in "$root" "$root"/tests/compat/release/[0-9]*; do
    changed=()
    for file in "$tree"/clients/python/tests/test_*.py; do
        digest=$(inputs "$tree" "${file#"$tree/"}")
        [[ -n ${has_run[$digest]:-} ]] || changed+=("$file")
        has_run[$digest]=1
    done
    [[ $tree != "$root" ]] && ((${#changed[@]})) || continue
    mkdir "release-${tree##*/}"
    export DML_TEST_URL=http://127.0.0.1:$((port++))
    VIRTUAL_ENV=$venv work=$work/release-${tree##*/} cluster "$DML_TEST_URL"
    DML_PROGRAM=$programs/dml "$python" -m pytest -q -p no:cacheprovider "${changed[@]}"
done
