#!/usr/bin/env bash
# Times `dml logs` against `grep -c` over the same files: 100 MB of logs on each of two db nodes and two workers. Each
# time is the best of five runs with a warm page cache. Fails if the counts differ or a search takes over 3 times as long.
#   deploy/dist.sh && benches/logs.sh dist [MEGABYTES_PER_NODE]
set -euo pipefail
programs=${1:?usage: benches/logs.sh DIRECTORY_OF_PROGRAMS [MEGABYTES_PER_NODE]}
megabytes=${2:-100}
directory=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
# grep is fastest in the C locale, where its character classes also equal those of `dml logs`.
export LC_ALL=C
url=http://127.0.0.1:7393

# Writes the log files of an earlier run into the directory $1, from the seed $2.
generate() {
    mkdir -p "$1"
    awk -v directory="$1" -v seed="$2" -v total=$((megabytes * 1000000)) '
        function hex() { return sprintf("%04x%04x", int(rand() * 65536), int(rand() * 65536)) }
        BEGIN {
            srand(seed)
            split("/v1/ask /v1/letters /v1/blobs/{digest} /v1/models/{id}/predict /healthz", routes)
            for (n = 0; offset < total; n++) {
                if (offset >= rotate_at) {
                    close(file)
                    file = sprintf("%s/1767225600000-%015d.ndjson", directory, offset)
                    rotate_at = offset + 8388608
                }
                draw = rand()
                level = draw < 0.0001 ? "error" : draw < 0.01 ? "warn" : "debug"
                message = draw < 0.0001 ? "checksum mismatch" : draw < 0.01 ? "request timed out" : "answered"
                time = sprintf("2026-01-01T%02d:%02d:%02d.%03dZ", n / 360000 % 24, n / 6000 % 60, n / 100 % 60, n % 100 * 10)
                line = sprintf("{\"time\":\"%s\",\"level\":\"%s\",\"trace\":\"%s\",\"target\":\"dml_net::db\",\"message\":\"%s\"," \
                    "\"fields\":{\"method\":\"POST\",\"route\":\"%s\",\"status\":\"200 OK\",\"took\":\"%.3fms\"}}",
                    time, level, hex() hex() hex() hex(), message, routes[1 + int(rand() * 5)], rand() * 1000)
                print line >file
                offset += length(line) + 1
            }
        }'
}

# Starts a node in the background.
start() {
    "$programs/$1" --log-size $((2 * megabytes))MB "${@:2}" &>>"$directory/output" &
}

# Runs `dml logs` until its output contains $1.
await() {
    for _ in $(seq 300); do
        "$programs/dml" --cluster $url logs 'listens on' &>"$directory/result" || true
        grep -q "$1" "$directory/result" && return
        sleep 0.1
    done
    cat "$directory/output" "$directory/result" >&2
    exit 1
}

# Sets `best` to the shortest time of a command, in microseconds. The output goes to a file, because grep stops at the
# first match if it is /dev/null.
measure() {
    local begun took _
    best=
    for _ in 1 2 3 4 5; do
        begun=${EPOCHREALTIME/[.,]/}
        "$@" >"$directory/result" 2>"$directory/errors" || (($? == 1))
        took=$((${EPOCHREALTIME/[.,]/} - begun))
        [[ -n $best ]] && ((took >= best)) || best=$took
    done
}

# A db node initializes only an empty directory, so the data directories are created before their logs.
echo "generating $megabytes MB of logs for each of four nodes" >&2
for node in 1 2; do
    "$programs/dml" --data "$directory/db$node" dataset add --example penguins &>/dev/null
    generate "$directory/db$node/logs" $node
    generate "$directory/worker$node/logs" $((node + 2))
done
start db --data "$directory/db1" --listen 127.0.0.1:7391
start db --data "$directory/db2" --listen 127.0.0.1:7392 --join 127.0.0.1:7391
start worker --log-dir "$directory/worker1/logs" --listen 127.0.0.1:7393 --join 127.0.0.1:7391
start worker --log-dir "$directory/worker2/logs" --listen 127.0.0.1:7394 --join 127.0.0.1:7392
await '^4 matching lines'

status=0
printf '%-28s %10s %9s %12s %7s %9s %7s\n' pattern matches 'grep -c' 'dml --count' ratio 'dml logs' ratio
for pattern in 'no such text' 'checksum mismatch' 'timed out' 'answered' 'mismatch|timed out' '"took":"99[0-9]\.[0-9]+ms'; do
    measure grep -hcE "$pattern" "$directory"/*/logs/*.ndjson
    grep_time=$best
    expected=$(awk '{ sum += $1 } END { print sum }' "$directory/result")
    measure "$programs/dml" --cluster $url logs "$pattern" --count
    count_time=$best
    found=$(awk '$1 == "total" { gsub(",", "", $2); print $2 }' "$directory/result")
    measure "$programs/dml" --cluster $url logs "$pattern"
    awk -v matches="$found" -v base="$grep_time" -v count="$count_time" -v lines="$best" 'BEGIN {
        printf "%-28s %10d %6.0f ms %9.0f ms %7.2f %6.0f ms %7.2f\n",
            ARGV[1], matches, base / 1000, count / 1000, count / base, lines / 1000, lines / base }' "$pattern"
    [[ $found == "$expected" ]] || { echo "grep found $expected lines" >&2 && status=1; }
    ((count_time <= 3 * grep_time && best <= 3 * grep_time)) || { echo "more than 3 times as slow as grep" >&2 && status=1; }
done
exit $status
