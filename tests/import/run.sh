#!/usr/bin/env bash
# Compares `dml predict` with two major versions each of LightGBM, XGBoost and CatBoost, on 120 seeded models:
# `bash tests/import/run.sh [--first SEED] [--count N] [--library NAME]`. Needs python3 with venv, micromamba and the Python packages.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
previous=$(bash "$root/tests/import/previous.sh")
export OMP_NUM_THREADS=1 OPENBLAS_NUM_THREADS=1
"$python" "$root/tests/import/differential.py" "$programs/dml" "$work/current" "$@"
"$previous/bin/python" -W ignore "$root/tests/import/differential.py" "$programs/dml" "$work/previous" "$@"
