# Sourced by the deployment tests, which run in the repository's root and define `fail MESSAGE`.

# The programs under test: the static build, or any build that DML_BIN names.
programs=${DML_BIN:-dist}

step() { printf '== %s (%s s)\n' "$1" "$SECONDS"; }

# Waits for a command to succeed: eventually SECONDS COMMAND...
eventually() {
    local limit=$1 start=$SECONDS
    shift
    until "$@" &>/dev/null; do
        ((SECONDS - start < limit)) || fail "not within $limit s: $*"
        sleep "${poll_interval:-0.1}"
    done
}

# Builds the images dml, dml-db and dml-worker, with scratch files under the given directory.
build_images() {
    [[ -n ${DML_BIN:-} || -x dist/db && -x dist/worker && -x dist/dml ]] || deploy/dist.sh || return
    local context=$1/image program image library
    for program in dml db worker; do
        image=dml-$program
        image=${image%-dml}
        deploy/image-files.sh "$context" || return
        strip -o "$context/$program" "$programs/$program" || return
        # A dynamically linked program also needs its libraries.
        for library in $(ldd "$programs/$program" 2>/dev/null | grep -o '/[^ ]*'); do
            install -D "$library" "$context/root$library"
        done
        docker build -q -f deploy/Dockerfile --build-arg "PROGRAM=$program" -t "$image" --target prebuilt "$context" || return
        rm -r "$context"
    done
}
