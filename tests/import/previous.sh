#!/usr/bin/env bash
# Prints the path of the Python environment with the packages in previous.txt. Creates it first if it is missing or out of date.
set -euo pipefail
here=$(dirname "$0")
prefix=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}/previous-libraries")
if ! cmp -s "$here/previous.txt" "$prefix/installed"; then
    rm -rf "$prefix"
    # CatBoost 0.26 has no wheel for a later Python.
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge python=3.9 pip >&2
    "$prefix/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps -r "$here/previous.txt" >&2
    cp "$here/previous.txt" "$prefix/installed"
fi
echo "$prefix"
