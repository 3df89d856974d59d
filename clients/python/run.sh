#!/usr/bin/env bash
# Tests the client in Python against a cluster of its own: `bash clients/python/run.sh`. Wants python3 with venv, and PyPI.
set -euo pipefail
. "$(dirname "$0")/../../tests/prepare.sh"
# The package as in the wheel. `cargo test` does not link the extension module, but has compiled all that it shares with the programs.
[[ -n ${DML_BIN:-} ]] || PYO3_NO_PYTHON=1 cargo build --locked --manifest-path "$root/Cargo.toml" --workspace --lib --bins --examples
mkdir "$work/package"
cp -r "$root/clients/python/dml" "$work/package"
cp "$programs/libdml_python.so" "$work/package/dml/_native.abi3.so"
export DML_TEST_URL=http://127.0.0.1:7495 PYTHONPATH=$work/package
VIRTUAL_ENV=$venv cluster "$DML_TEST_URL"
cd "$work"
DML_PROGRAM=$programs/dml "$python" -m pytest -q -p no:cacheprovider "$root/clients/python/tests"

# The frozen tests of release 0.1.0, against the current client without the program. They reuse names, so they need an empty cluster.
mkdir release
export DML_TEST_URL=http://127.0.0.1:7496
work=$work/release cluster "$DML_TEST_URL"
PYTHONPATH=$root/clients/python "$python" -m pytest -q -p no:cacheprovider "$root/tests/compat/release/clients/python/tests"

# The frozen tests of release 0.2.0. A file has just run if it, its fixtures and the pages that it reads are unchanged.
frozen=$root/tests/compat/release/0.2.0
changed=()
for file in "$frozen"/clients/python/tests/test_*.py; do
    for input in "${file#"$frozen/"}" clients/python/tests/conftest.py $(grep -oE '[a-z/-]+/[A-Za-z-]+\.md' "$file"); do
        cmp -s "$frozen/$input" "$root/$input" || { changed+=("$file") && break; }
    done
done
((${#changed[@]})) || exit 0
mkdir release-0.2.0
export DML_TEST_URL=http://127.0.0.1:7497
work=$work/release-0.2.0 cluster "$DML_TEST_URL"
DML_PROGRAM=$programs/dml "$python" -m pytest -q -p no:cacheprovider "${changed[@]}"
