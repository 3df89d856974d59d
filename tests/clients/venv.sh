#!/usr/bin/env bash
# Prints the path of the Python environment target/NAME, which has exactly the packages in REQUIREMENTS. Creates it first
# if it is missing or out of date: `bash tests/clients/venv.sh NAME REQUIREMENTS`.
set -euo pipefail
venv=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/$1")
if ! cmp -s "$2" "$venv/installed"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps -r "$2" >&2
    cp "$2" "$venv/installed"
fi
echo "$venv"
