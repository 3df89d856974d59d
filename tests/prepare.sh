# Sourced by the tests that need more than cargo: `root` of the project, `work` for files, which is removed in the end with
# all that runs in the background, `programs` as they are built, and `python` of the shared environment (.ci/python-env).
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
. "$root/tests/offline_aws.sh"
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
# With the features that all tests have together, so that nothing is compiled once more.
[[ -n ${DML_BIN:-} ]] || cargo build --locked --manifest-path "$root/Cargo.toml" --workspace --bins --examples
programs=${DML_BIN:-${CARGO_TARGET_DIR:-$root/target}/debug}
venv=${DML_PYTHON_ENV:-$("$root/.ci/python-env")}
python=$venv/bin/python
# Keeps bytecode, outside the sources. Without it, every process would compile pandas and scikit-learn again.
export PYTHONPYCACHEPREFIX=$venv/pycache
unset PYTHONDONTWRITEBYTECODE

# Starts a whole cluster of one process there, and waits until it is ready.
cluster() {
    "$programs/dml" --data "$work/data" up --listen "${1#http://}" >"$work/log" 2>&1 &
    for _ in $(seq 100); do curl -sf "$1/readyz" >/dev/null && break || sleep 0.1; done
}
