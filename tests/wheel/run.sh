#!/usr/bin/env bash
# Installs both Python packages as a user would, each from a wheel and from a git URL, into new virtual environments
# outside the checkout: `bash tests/wheel/run.sh`. The git URL has the current commit, not uncommitted changes.
# DML_WHEEL names a built wheel of `dml-cluster`, and skips the two steps that need Rust.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
wheel=${DML_WHEEL:+$(realpath "$DML_WHEEL")}
tools=$("$root/.ci/python-env")/bin
work=$(realpath "$(mktemp -d)")
trap 'rm -rf "$work"' EXIT
cd "$work"
unset PYTHONPATH "${!DML_@}"
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_QUIET=1

# pip needs only git. With nothing else on PATH, neither cargo nor another dml can be found.
mkdir path
ln -s "$(command -v git)" path/git
without_rust() { PATH=$work/path "$@"; }

# Fails if a process that runs the program in environment $1 is left after $2 seconds.
assert_no_process() {
    local deadline=$((SECONDS + $2))
    while [[ -n $(find /proc/[0-9]*/exe -maxdepth 0 -lname "$work/$1/bin/dml" 2>/dev/null) ]]; do
        ((SECONDS < deadline)) || { echo "a process has outlived the interpreter" >&2 && return 1; }
        sleep 0.1
    done
}

if [[ -z $wheel ]]; then
    echo "== build the wheel"
    (cd "$root" && PATH=$tools:$PATH python -B deploy/wheel_backend.py "$work/dist")
    wheel=$(echo "$work"/dist/dml_cluster-*.whl)
    has_rust=true
fi

echo "== install dml-cluster from the wheel"
python3 -m venv full
without_rust full/bin/pip install --constraint <(grep -v '\[' "$root/.ci/requirements.txt") "$wheel" pandas
[[ -x full/bin/dml && ! -e full/bin/db && ! -e full/bin/worker ]]
without_rust full/bin/python "$root/tests/wheel/check_wheel.py"
assert_no_process full 0
echo "== kill an interpreter that has an embedded cluster"
status=0
without_rust full/bin/python -c 'import dml, os; dml.local(); os.kill(os.getpid(), 9)' || status=$?
[[ $status == 137 ]]
assert_no_process full 60

without_rust full/bin/pip wheel --wheel-dir pure "git+file://$root#subdirectory=clients/python"
python3 -m venv client
for source in pure/dml_client-*.whl "git+file://$root#subdirectory=clients/python"; do
    echo "== install dml-client from $source"
    without_rust client/bin/pip install --force-reinstall "$source"
    [[ $(PIP_QUIET=0 client/bin/pip freeze | wc -l) == 1 ]]
    without_rust client/bin/python "$root/tests/wheel/check_client.py" "$work/full/bin/dml"
done

if [[ ${has_rust:-} ]]; then
    echo "== install dml-cluster from a git URL"
    python3 -m venv from-git
    # This tests packaging, so nothing needs optimizing.
    source "$root/tests/unoptimized.sh"
    CARGO_TARGET_DIR=$work/target from-git/bin/pip install --no-deps "git+file://$root"
    without_rust from-git/bin/python -c 'import dml._native; assert dml.local().kinds()'
    from-git/bin/python "$root/tests/release/try_program.py" from-git/bin/dml
fi
echo "all installations work"
