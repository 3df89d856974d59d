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
