#!/usr/bin/env bash
# Compares two builds of `dml` on one-row requests, small writes, a CSV upload and the offline prediction of that file. Needs wrk.
#   benches/versions.sh NEW OLD [ROUNDS]
# The programs alternate, and each line has the median of the rounds' ratios. Above 1, NEW is faster.
set -euo pipefail
shopt -s inherit_errexit
programs=("$(realpath "${1:?the new program}")" "$(realpath "${2:?the old program}")") rounds=${3:-7}
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"

awk 'BEGIN {
    srand(1); print "a,b,c,d,e,f,g,h,i,j,y"
    for (row = 0; row < 1000000; row++) {
        sum = 0; for (c = 0; c < 10; c++) { x = rand(); sum += x; printf "%.6f,", x }
        printf "%.6f\n", sum
    }
}' >large.csv
head -n 10001 large.csv >small.csv
for side in 0 1; do
    url=http://127.0.0.1:739$side
    "${programs[side]}" --data "data$side" up --listen "${url#http://}" >"log$side" 2>&1 &
    curl -sf --retry 10 --retry-all-errors -o /dev/null "$url/readyz"
    dml=("${programs[side]}" --cluster "$url")
    "${dml[@]}" train small.csv --target y --name m --model gradient_boosting:n_estimators=100,max_leaves=31
    "${dml[@]}" deploy m --name m
    "${dml[@]}" deploy m@1 --name logged --log-predictions
    "${dml[@]}" model download m -o "model$side.dml"
done >&2

# Each measurement prints a rate for the program $side.
requests() {
    printf 'wrk.method = "POST"\nwrk.headers["Content-Type"] = "application/json"\nwrk.body = [==[%s]==]\n' "$2" >post.lua
    rate "$1"
}
small_writes() {
    echo "n = 0; function request() n = n + 1; return wrk.format('POST', nil, { ['Content-Type'] = 'text/csv' }, 'a,b\\n$round,' .. n) end" >post.lua
    rate /v1/datasets
}
rate() {
    wrk -t1 -c32 -d2s -s post.lua "http://127.0.0.1:739$side$1" | awk '/Non-2xx|Socket errors/ { exit 1 } /Requests.sec/ { print $2 }'
}
runs_per_second() {
    local start=$EPOCHREALTIME
    "$@" &>output
    awk "BEGIN { print 1 / ($EPOCHREALTIME - $start) }"
}
upload() {
    # A different last row makes it a new dataset.
    { cat large.csv && sed -n "$((round + 1))p" small.csv; } >upload.csv
    runs_per_second curl -sf -T upload.csv -X POST -H 'content-type: text/csv' "http://127.0.0.1:739$side/v1/datasets"
}
offline() { runs_per_second "${programs[side]}" predict "model$side.dml" large.csv; }

compare() {
    local new old
    for round in $(seq "$rounds"); do
        new=$(side=0 "${@:2}")
        old=$(side=1 "${@:2}")
        awk "BEGIN { print $new / $old }"
    done | sort -g | awk -v label="$1" '{ r[NR] = $1 } END { printf "%-24s %.2f (%.2f to %.2f)\n", label, r[int((NR + 1) / 2)], r[1], r[NR] }'
}

row='{"a":0.1,"b":0.2,"c":0.3,"d":0.4,"e":0.5,"f":0.6,"g":0.7,"h":0.8,"i":0.9,"j":0.5}'
tensor='{"name":"x","datatype":"FP64","shape":[1,10],"data":[0.1,0.2,0.3,0.4,0.5,0.6,0.7,0.8,0.9,0.5]}'
compare "own protocol" requests /v1/deployments/m/predict "{\"rows\":[$row]}"
compare "MLflow's protocol" requests /v1/deployments/m/invocations "{\"dataframe_records\":[$row]}"
compare "Open Inference Protocol" requests /v2/models/m/infer "{\"inputs\":[$tensor]}"
compare "logged requests" requests /v1/deployments/logged/predict "{\"rows\":[$row]}"
compare "small writes" small_writes
compare "CSV upload" upload
compare "offline prediction" offline
