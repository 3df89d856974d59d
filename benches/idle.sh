#!/usr/bin/env bash
# How long each program takes to be ready, and its memory and processor time while idle. Fails above 100 ms (the best of
# five starts) or 30 MB of anonymous memory. Pages of the executable do not count: they are shared and reclaimable.
#   deploy/dist.sh && benches/idle.sh [SECONDS]
set -euo pipefail
cd "$(dirname "$0")/.."
programs=${PROGRAMS:-dist} seconds=${1:-30} db=127.0.0.1:7396 at=127.0.0.1:7397
directory=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$directory"' EXIT

# Starts a program and waits until it says that it is ready.
start() {
    local begun=${EPOCHREALTIME/[.,]/}
    "$@" >"$directory/log" 2>&1 &
    running=$!
    until curl -sf "$at/readyz" >/dev/null; do
        kill -0 $running 2>/dev/null || { cat "$directory/log" >&2; exit 1; }
    done
    took=$(((${EPOCHREALTIME/[.,]/} - begun) / 1000))
}

ticks() { awk '{ print $14 + $15 }' "/proc/$running/stat"; }

measure() {
    local name=$1 best=1000000 _
    shift
    for _ in 1 2 3 4 5; do
        [[ -z ${running:-} ]] || { kill "$running" && wait "$running" || true; }
        start "$@"
        ((took >= best)) || best=$took
    done
    sleep 2
    local before anonymous
    before=$(ticks)
    sleep "$seconds"
    anonymous=$(awk '/RssAnon/ { print $2 }' "/proc/$running/status")
    awk -v name="$name" -v ms="$best" -v kib="$anonymous" -v ticks=$(($(ticks) - before)) -v hz="$(getconf CLK_TCK)" -v s="$seconds" \
        'BEGIN { printf "%-8s ready after %3d ms; idle: %4.1f MB anonymous, %.2f %% of a core\n", name, ms, kib * 1.024 / 1000, ticks / hz / s * 100 }'
    kill "$running" && wait "$running" || true
    running=
    ((best <= 100)) || { echo "$name is ready too late" >&2 && exit 1; }
    ((anonymous * 1024 <= 30000000)) || { echo "$name takes too much memory" >&2 && exit 1; }
}

measure "dml up" "$programs/dml" --data "$directory/up" up --listen $at
measure db "$programs/db" --data "$directory/db" --listen $at
"$programs/db" --data "$directory/other" --listen $db &>"$directory/db.log" &
measure worker "$programs/worker" --join $db --listen $at
