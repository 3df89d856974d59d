# Sourced by swarm.sh and kubernetes.sh: their isolation, and the checks that they share. Each sets `address` to the host
# and port that balance requests over the workers, and defines `diagnose`, which describes the platform after a failure.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
source deploy/tests/common.sh
poll_interval=1

fail() {
    echo "FAILED: $1" >&2
    diagnose >&2 || true
    exit 1
}

# Builds the images, then runs the script again in its own network, mount and PID namespaces. The platform that it starts
# there cannot change this machine's firewall or files, and ends with the script.
if [[ -z ${DML_TEST_WORK:-} ]]; then
    ((EUID == 0)) && docker info &>/dev/null || { echo "FAILED: this test needs root and a Docker engine" >&2 && exit 1; }
    work=$(mktemp -d)
    trap 'rm -rf "$work"; find /sys/fs/cgroup -depth -type d -path "*/dml-test-$$*" -delete' EXIT
    build_images "$work" &>"$work/images.log" || { cat "$work/images.log" >&2 && exit 1; }
    docker save -o "$work/images.tar" dml dml-db dml-worker
    DML_TEST_WORK=$work DML_TEST_CGROUP=/dml-test-$$ setpriv --pdeathsig KILL \
        unshare --net --mount --pid --mount-proc --kill-child "$0"
    exit
fi
work=$DML_TEST_WORK
secrets=$work/secrets
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR
# The first process of a PID namespace ignores signals that it does not handle.
trap 'exit 130' INT TERM
mount -t tmpfs tmpfs /run
ip link set lo up
"$programs/dml" cluster init --out "$secrets" &>/dev/null

# A command prefix that puts a client where it can reach `address`.
as_client=()

dml() { "${as_client[@]}" "$programs/dml" --cluster "https://$address" --identity "$secrets/admin.pem" "$@"; }

# Sends one request on a new connection, without a retry: request PATH [CURL-OPTION...]
request() {
    "${as_client[@]}" curl -sS --fail-with-body --max-time 60 --cacert "$secrets/ca.pem" --cert "$secrets/admin.pem" \
        --connect-to "::$address" "https://worker.dml.internal$1" "${@:2}"
}

# Succeeds if a jq filter is true of a response: holds PATH FILTER
holds() { request "$1" | jq -e "$2"; }

# Succeeds if exactly this many nodes are active: active ROLE COUNT
active() { holds /v1/nodes "[.items[] | select(.role == \"$1\" and .active)] | length == $2"; }

train_and_predict() {
    dml train data/penguins.csv --target species --model gaussian_nb --name "$1" --seed "$RANDOM" &>"$work/train" ||
        fail "training $1: $(cat "$work/train")"
    dml predict "$1" data/penguins.csv -o "$work/predictions.csv" &>"$work/predict" ||
        fail "predicting with $1: $(cat "$work/predict")"
}

# The tests give each worker at most one CPU and 512 MiB, on a machine that has more of both.
check_worker_sizes() {
    holds /v1/nodes '[.items[].resources | values] | length > 0 and
        all(.slots == 1 and .threads == 1 and .memory > 256 * 1048576 and .memory < 512 * 1048576)' >/dev/null ||
        fail "the workers ignore their limits: $(request /v1/nodes)"
}

# Uploads tables, runs a command that gives every db node an empty volume, and reads the tables back.
check_replacement() {
    local n
    for n in {1..20}; do
        { echo "a,b" && seq -f "%.0f,$n" 200000; } >"$work/table$n.csv"
        request "/v1/datasets?name=table$n" -H 'content-type: text/csv' --data-binary "@$work/table$n.csv" >/dev/null
    done
    local db_nodes='[.items[] | select(.role == "db" and .active) | .id]' before
    before=$(request /v1/nodes | jq -c "$db_nodes")
    "$@"
    eventually 60 holds /v1/nodes "$db_nodes | length == 3 and (. - $before) == ."
    for n in {1..20}; do
        request "/v1/datasets/table$n/content" | cmp -s - "$work/table$n.csv" || fail "table$n is lost"
    done
}

# Sends predictions and uploads until the file `stop` exists, and records the outcome of each.
send_requests() {
    local n=0
    send() { if request "$@" >"$work/response" 2>&1; then echo ok; else echo "$1: $(cat "$work/response")"; fi; }
    until [[ -e $work/stop ]]; do
        send /v1/models/first/predict -H 'content-type: text/csv' --data-binary @data/penguins.csv
        send "/v1/datasets?name=load$((++n))" -H 'content-type: text/csv' --data-binary "x,y"$'\n'"$n,1"
        sleep 0.2
    done >"$work/outcomes"
}

# The options that the tests give to `dml autoscale`.
scaling=(--min 2 --max 5 --scale-up-after 2s --scale-down-after 10s --scale-down-every 5s)

# Takes a command that prints the number of worker containers, and expects an autoscaler with the options above.
check_autoscaling() {
    has_workers() { [[ $("${@:2}") -eq $1 ]] && active worker "$1"; }
    eventually 300 has_workers 2 "$@"
    send_requests &
    local client=$!

    step "a backlog adds workers, up to the maximum"
    local study
    study=$(request /v1/studies --json '{"dataset": "penguins", "target": "species", "strategy": "random", "trials": 1000}' | jq -r .id)
    eventually 300 has_workers 5 "$@"
    eventually 120 holds /v1/backlog '.running >= 5 and .waiting > 0'

    step "they leave when it is gone"
    request "/v1/studies/$study/cancel" -X POST >/dev/null
    eventually 300 has_workers 2 "$@"
    touch "$work/stop"
    wait "$client"
    if grep -vx ok "$work/outcomes"; then fail "requests failed while the workers were scaled"; fi
    echo "$(wc -l <"$work/outcomes") requests, none failed"
    holds /v1/nodes '[.items[] | select(.role == "worker" and .state == "left")] | length >= 3' >/dev/null ||
        fail "the workers did not shut down gracefully: $(request /v1/nodes)"
}
