#!/usr/bin/env bash
# Tests tracking with MLflow's own clients and server: `bash tests/tracking/run.sh [PYTEST_OPTION…]`.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
DML_MLFLOW_2=$(bash "$root/tests/clients/venv.sh" mlflow-2 "$root/tests/tracking/mlflow-2.txt")
export DML_MLFLOW_2 DML_PROGRAMS=$programs OMP_NUM_THREADS=1 PATH=$venv/bin:$PATH PYTHONPATH=$root/clients/python:$root/tests/onnx
"$python" -m pytest -q -p no:cacheprovider "$root/tests/tracking" "$@"
