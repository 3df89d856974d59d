#!/usr/bin/env bash
# Workflows: the overhead per step beside Prefect's, the delay of a trigger, and the latency of lists with a long history.
#   benches/workflows/run.sh PROGRAMS [OPTION…]
# PROGRAMS is the directory that contains `dml`, `db` and `worker`. `--help` lists the options, which set the sizes and
# select parts. Needs python3 with venv, and PyPI.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
programs=$(realpath "${1:?usage: benches/workflows/run.sh PROGRAMS [OPTION…]}")
venv=$(bash "$here/../../tests/clients/venv.sh" workflows-bench "$here/requirements.txt")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export PYTHONPYCACHEPREFIX=$venv/pycache PATH=$venv/bin:$PATH
python "$here/measure.py" "$programs" "${@:2}"
