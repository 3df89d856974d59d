# Sourced by .ci/run: runs steps, and reports their output and their times.
#
# Stages run in order. A stage has lanes, separated by commas, that run side by side. A lane's steps run in order.

# run_stages KIND STAGE…, where step NAME is the function KIND_NAME. Fails unless every step has passed.
run_stages() {
    local kind=$1 stage lane lanes logs
    shift
    mkdir -p "$target/ci"
    logs=$(mktemp -d "$target/ci/$kind.XXXX")
    touch "$logs/summary"
    trap 'for lane in $(jobs -p); do kill -- "-$lane"; done 2>/dev/null; exit 130' INT TERM
    for stage in "$@"; do
        IFS=, read -ra lanes <<<"${stage//$'\n'/ }"
        if ((${#lanes[@]} == 1)); then
            run_lane $stage
            continue
        fi
        # With job control, a lane has a process group to kill, and its tests do not inherit an ignored SIGINT.
        set -m
        for lane in "${lanes[@]}"; do run_lane $lane </dev/null & done
        set +m
        wait
    done
    # Whoever reads only the end of the output should still see why a test failed.
    grep -sh -A4 'panicked at' "$logs"/*.log | cut -c1-400 | tail -n 40 || true
    printf '\n== summary\n%-16s %7s %7s\n' step time CPU
    cat "$logs/summary"
    printf '%-16s %5d s\n' total "$SECONDS"
    # Counting also catches a lane that was killed.
    (($(grep -c ' ok$' "$logs/summary") == $(wc -w <<<"${*//,/ }")))
}

run_lane() {
    local name status result elapsed user system TIMEFORMAT='%0R %0U %0S'
    for name in "$@"; do
        if [[ $kind == gate ]] && grep -q FAILED "$logs/summary"; then return 0; fi
        printf '\n== %s (at %d s)\n' "$name" "$SECONDS"
        # Not `step || …`: bash ignores `set -e` inside a command whose status is tested.
        set +e
        { time run_step "$name" 2>&1; } 2>"$logs/$name.time"
        status=$?
        set -e
        result=ok
        ((status == 0)) || result=FAILED
        read -r elapsed user system <"$logs/$name.time"
        printf '%-16s %5d s %5d s  %s\n' "$name" "$elapsed" $((user + system)) "$result" >>"$logs/summary"
        if [[ -f $logs/$name.log ]]; then
            printf '\n== %s: %s\n' "$name" "$result" | flock "$logs" cat - "$logs/$name.log"
        fi
    done
}

# Beside other lanes, a step's output is held back until the step ends.
run_step() (
    set -e
    if ((${#lanes[@]} > 1)); then
        echo "its output is in $logs/$1.log"
        exec &>"$logs/$1.log"
    fi
    "${kind}_$1"
)

# Lets the current step use only the processor time that the other lanes leave.
lower_priority() {
    renice -n 19 -p "$BASHPID" >/dev/null
}
