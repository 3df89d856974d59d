#!/usr/bin/env bash
# Compares this version with the programs of each release: `bash tests/upgrade/run.sh`. Runs the same scripts with both, and
# upgrades a cluster one node at a time under load. Needs the full git history.
set -euo pipefail
cd "$(dirname "$0")/../.."
DML_RELEASES=$(bash tests/upgrade/build.sh)
export DML_RELEASES
. tests/prepare.sh
. .ci/tools.sh
. tests/transfers/servers.sh

database_servers
packages curl
make_certificates
start_postgres
WAREHOUSE_URL=postgres://dml@127.0.0.1:$postgres_port/dml PGPASSWORD=$password DML_BIN=$programs \
    "$python" -m pytest -q -p no:cacheprovider tests/upgrade/test_scripts.py
run_tests --test programs ledger::upgrade:: -- --ignored
