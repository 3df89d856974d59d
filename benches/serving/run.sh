#!/usr/bin/env bash
# One-row requests to a model of 100 boosted trees: a DML deployment, `mlflow models serve`, and FastAPI with LightGBM.
#   benches/serving/run.sh PROGRAMS [SECONDS]
# PROGRAMS is the directory that contains `dml`, and SECONDS the length of each measurement (default 10). Needs wrk,
# rustc, python3 with venv, and PyPI.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
program=$(realpath "${1:?usage: benches/serving/run.sh PROGRAMS [SECONDS]}/dml")
command -v wrk >/dev/null || { echo "wrk is not installed: apt-get install wrk" >&2 && exit 1; }
venv=$(bash "$here/../../tests/clients/venv.sh" serving-bench "$here/requirements.txt")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rustc --edition 2024 -O -o "$work/open_loop" "$here/open_loop.rs"
cd "$work"
export MLFLOW_DISABLE_TELEMETRY=true DO_NOT_TRACK=true PYTHONPYCACHEPREFIX=$venv/pycache PATH=$venv/bin:$PATH
python "$here/compare.py" "$program" "${2:-10}"
