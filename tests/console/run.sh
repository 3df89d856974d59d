#!/usr/bin/env bash
# Tests the console in Chromium: `bash tests/console/run.sh [DIRECTORY]`, which keeps the screenshots. Needs python3 with
# venv, chromium with chromedriver, and LibreOffice (Debian: chromium-driver and libreoffice-calc).
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
export SE_OFFLINE=true
screenshots=${1:-$work}
table=$root/data/penguins.csv
read -r api db1 db2 desktop phone live analyst preview planner < <("$python" -c '
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(9)]
print(*("%s:%d" % free.getsockname() for free in sockets))')

# The journeys run during the walk, each on a cluster of its own.
journeys=()
for screen in desktop phone; do
    mkdir "$work/$screen"
    work=$work/$screen cluster "http://${!screen}"
    "$python" "$root/tests/console/journey.py" "$screen" "http://${!screen}" "$table" "$screenshots" &
    journeys+=($!)
done
mkdir "$work/live"
work=$work/live cluster "http://$live"
"$python" "$root/tests/console/live_accuracy.py" "http://$live" "$table" "$screenshots" &
journeys+=($!)
mkdir "$work/analyst"
work=$work/analyst cluster "http://$analyst"
"$python" "$root/tests/console/analyst.py" "http://$analyst" "$screenshots" &
journeys+=($!)
mkdir "$work/preview"
work=$work/preview cluster "http://$preview"
"$python" "$root/tests/console/preview.py" "http://$preview" "$screenshots" &
journeys+=($!)
mkdir "$work/planner"
work=$work/planner cluster "http://$planner"
"$python" "$root/tests/console/planner.py" "http://$planner" "$screenshots" &
journeys+=($!)

"$programs/db" --log warn --listen "$db1" --data "$work/db1" &
"$programs/db" --log warn --listen "$db2" --data "$work/db2" --join "$db1" &
second=$!
"$programs/worker" --log warn --listen "$api" --join "$db1" --join "$db2" &
"$python" "$root/tests/console/walk.py" "http://$api" "$table" "$second" "$screenshots"
for journey in "${journeys[@]}"; do wait "$journey"; done
