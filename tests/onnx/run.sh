#!/usr/bin/env bash
# Compares DML with onnxruntime in Python: `bash tests/onnx/run.sh [DIAMONDS.csv]`. check.py covers the models that DML
# exports, and test_*.py the imported ones. Needs python3 with venv, the Python packages, and one model from Hugging Face.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
export ORT_DISABLE_TELEMETRY=1 HF_HUB_DISABLE_TELEMETRY=1
diamonds=("${@:1:1}")
[ ${#diamonds[@]} -eq 0 ] || diamonds=("$(realpath "${diamonds[0]}")")
"$programs/examples/onnx_cases" "$work/cases" "${diamonds[@]}"
"$python" "$root/tests/onnx/check.py" "$work/cases"
DML_PROGRAMS=$programs "$python" -m pytest -q -p no:cacheprovider --basetemp "$work/pytest" "$root/tests/onnx"
