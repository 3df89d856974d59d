#!/usr/bin/env bash
# Model quality on real tables, beside LightGBM, CatBoost, scikit-learn and AutoGluon.
#   cargo build --release && benches/quality/run.sh [OPTION…]
# `--help` lists the options, which select tables and contenders. Needs python3 with venv, and PyPI.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
venv=$(bash "$here/../../tests/clients/venv.sh" quality-bench "$here/requirements.txt")
export PYTHONPYCACHEPREFIX=$venv/pycache
exec "$venv/bin/python" "$here/quality.py" "$@"
