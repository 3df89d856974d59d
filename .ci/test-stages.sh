#!/usr/bin/env bash
# Tests stages.sh, on which the result of every other check depends.
set -euo pipefail
source "$(dirname "$0")/stages.sh"
target=$(mktemp -d)
trap 'rm -r "$target"' EXIT
cd "$target"

gate_fail() { false; touch continued; }
gate_later() { touch continued; }
gate_ping() { touch ping && timeout 60 sh -c 'until [ -f pong ]; do sleep 0.1; done'; }
gate_pong() { touch pong && timeout 60 sh -c 'until [ -f ping ]; do sleep 0.1; done'; }

# expect STATUS STAGE…
expect() {
    set +e
    (set -e && run_stages gate "${@:2}") &>output
    [[ $? == "$1" && ! -f continued ]] || { cat output && echo "wrong outcome of: ${*:2}" && exit 1; }
    set -e
}

expect 0 "ping, pong"
expect 1 "fail later"
expect 1 "fail later, ping" later
expect 1 "ping, fail" later
