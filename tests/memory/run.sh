#!/usr/bin/env bash
# Trains large tables under real memory limits, and fails if the kernel kills a process: `bash tests/memory/run.sh`.
# Needs Docker and release builds of the programs, in $DML_BIN or target/release. The containers only supply the cgroup:
# they run this machine's programs and libraries, on its loopback interface.
set -euo pipefail
cd "$(dirname "$0")/../.."
bin=$(realpath "${DML_BIN:-target/release}")
work=$(mktemp -d)
name=dml-memory-$$
db_address=127.0.0.1:7391
trap 'kill $(jobs -p) 2>/dev/null || true; docker rm -f "$name"-{1,2} >/dev/null 2>&1; docker rmi "$name" >/dev/null; rm -rf "$work"' EXIT

tar -c --files-from /dev/null | docker import - "$name" >/dev/null

# limited LIMIT [DOCKER_OPTION…] IMAGE COMMAND…
limited() {
    local mounts=() directory
    for directory in /usr /lib /lib64 "$bin"; do
        [[ -e $directory ]] && mounts+=(--volume "$directory:$directory:ro")
    done
    docker run --memory "$1" --memory-swap "$1" --network host --user "$(id -u)" "${mounts[@]}" --volume "$work:$work" \
        --env "TMPDIR=$work" "${@:2}"
}

# table ROWS COLUMNS CLASSES: noisy rows whose target `y` is numeric if CLASSES is 0.
table() {
    awk -v rows="$1" -v columns="$2" -v classes="$3" 'BEGIN {
        srand(1)
        for (c = 0; c < columns; c++) printf "x%d,", c
        print "y"
        for (r = 0; r < rows; r++) {
            sum = 0
            for (c = 0; c < columns; c++) { x = rand(); if (c < 3) sum += x; printf "%.5f,", x }
            y = (sum + rand()) / 4
            if (classes) print "c" int(y * classes); else print y
        }
    }' >"$work/table.csv"
}

echo "-- default trainings within 2 GiB"
for shape in "1000000 28 0" "1000000 28 2" "300000 10 0" "20000 5 1000"; do
    # shellcheck disable=SC2086
    table $shape
    SECONDS=0
    limited 2g --rm "$name" "$bin/dml" --data "$work/data" --json train "$work/table.csv" --target y >"$work/result.json"
    if grep -q '"failed"' "$work/result.json"; then cat "$work/result.json" && exit 1; fi
    echo "rows, columns, classes: $shape: $SECONDS s"
    rm -r "$work/data"
done

echo "-- 3,000,000 rows on two workers of 400 MiB"
"$bin/db" --log error --listen "$db_address" --data "$work/db" >/dev/null &
for n in 1 2; do
    limited 400m --detach --name "$name-$n" "$name" "$bin/worker" --listen "127.0.0.1:739$((n + 1))" --join "$db_address" >/dev/null
done
dml() { "$bin/dml" --cluster http://127.0.0.1:7392 "$@"; }
timeout 30 bash -c 'until curl -sf 127.0.0.1:7392/readyz && curl -sf 127.0.0.1:7393/readyz; do sleep 0.2; done' >/dev/null
table 3000000 20 0
dml dataset add "$work/table.csv" --name large >/dev/null
if dml --json train large --target y --model random_forest:min_samples_leaf=1 >"$work/result.json" 2>&1; then exit 1; fi
grep not-enough-memory "$work/result.json"
dml --json train large --target y --model ridge --model gradient_boosting:n_estimators=20 >"$work/result.json"
if grep -q '"failed"' "$work/result.json"; then cat "$work/result.json" && exit 1; fi
dml --json tune large --target y --trials 2 --model gradient_boosting:n_estimators=5 >"$work/result.json"
for n in 1 2; do
    [[ $(docker inspect --format '{{.State.Running}}' "$name-$n") == true ]]
    grep VmHWM "/proc/$(docker inspect --format '{{.State.Pid}}' "$name-$n")/status"
done
