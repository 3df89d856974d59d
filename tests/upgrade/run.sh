#!/usr/bin/env bash
# Upgrades clusters of the latest release: `bash tests/upgrade/run.sh [PYTEST_OPTION…]`. Needs the full git history.
# DML_RELEASE_BIN names a directory that already has the release's programs, and DML_BIN one with the current ones.
set -euo pipefail
cd "$(dirname "$0")/../.."
DML_RELEASE_BIN=${DML_RELEASE_BIN:-$(bash tests/upgrade/build.sh)}
. tests/prepare.sh

# The tests use the release's Python client throughout.
read -r _ commit < <(tail -n 1 tests/compat/releases.txt)
git archive "$commit" clients/python/dml | tar -x -C "$work"
DML_RELEASE_BIN=$DML_RELEASE_BIN DML_BIN=$programs PYTHONPATH=$work/clients/python \
    "$python" -m pytest -q -p no:cacheprovider tests/upgrade/test_upgrade.py "$@"
