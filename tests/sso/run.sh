#!/usr/bin/env bash
# Tests single sign-on against Django OAuth Toolkit on loopback: `bash tests/sso/run.sh [PYTEST-OPTION…]`. Needs python3
# with venv, and chromium with chromedriver (Debian: chromium-driver).
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
export SE_OFFLINE=true PYTHONPATH=$root/clients/python XDG_CONFIG_HOME=$work/config
DML_PROGRAM=$programs/dml "$python" -m pytest -q -p no:cacheprovider --basetemp "$work/pytest" "$root/tests/sso" "$@"
