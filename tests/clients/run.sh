#!/usr/bin/env bash
# Queries deployments with tritonclient, KServe's client and MLflow's client: `bash tests/clients/run.sh [PYTEST-OPTION…]`.
# Needs python3 with venv, and PyPI.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
clients=$(bash "$root/tests/clients/venv.sh" clients "$root/tests/clients/requirements.txt")
export MLFLOW_DISABLE_TELEMETRY=true DO_NOT_TRACK=true PYTHONPYCACHEPREFIX=$clients/pycache
DML_PROGRAM=$programs/dml "$clients/bin/python" -m pytest -q -p no:cacheprovider --basetemp "$work/pytest" \
    "$root/tests/clients" "$@"
