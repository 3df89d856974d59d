#!/usr/bin/env bash
# Replays half a year of two deployments that retrain themselves. Needs python3 with venv, and libfaketime.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
"$python" "$root/tests/replay/replay.py" "$programs/dml" "$work"
