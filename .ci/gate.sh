# Sourced by .ci/run: the stages of the gate; see stages.sh. Step NAME is the function gate_NAME.
GATE=(
    "compiler runner format"
    "build, tools integration-tools"
    # The last lane has a low priority. Steps must not share fixed ports.
    "first-model tests external-tools transfers storage,
     python console tracking onnx import clients openapi s3 sso balancer replay examples,
     python-lint dependencies book manifests compute-tests portability simulation fuzz docs clippy type-check"
    # These need the machine to themselves.
    "faults fair-scaling"
)

gate_runner() { bash .ci/test-stages.sh && bash .ci/test-cache.sh; }

gate_compiler() {
    command -v cc >/dev/null || packages gcc libc6-dev
    cargo clippy --version && cargo fmt --version || rustup component add clippy rustfmt
}

# Installs everything that later steps use, because two lanes cannot install at once.
gate_tools() {
    python3 -c 'import ensurepip' || packages python3-venv
    packages bsdutils curl openssl qemu-user systemd
    conda_tools actionlint=1.7.12
    conda_tools mdbook=0.5.2
    desktop_tools
    python_tools
}

gate_format() {
    cargo fmt --all --check
}

gate_python-lint() {
    lower_priority
    python_tools
    ruff check --no-cache
    ruff format --no-cache --check
    # Source files that ruff checks, and the client, must also pass mypy. Tests need no annotations.
    local sources
    mapfile -t sources < <(ruff check --no-cache --show-files | grep '\.py$' | grep -v -e '/tests/' -e '/clients/python/dml/')
    sources+=(tests/compat/freeze.py)
    mypy --cache-dir "$target/mypy" --ignore-missing-imports clients/python/dml "${sources[@]}"
}

gate_dependencies() {
    lower_priority
    python_tools
    local tree
    tree=$(cargo tree --locked --edges normal --prefix none -p dml-core -p dml-store -p dml-compute)
    if grep '^tokio ' <<<"$tree"; then
        echo "dml-core, dml-store and dml-compute must not depend on tokio" >&2
        return 1
    fi
    tree=$(cargo tree --locked --edges normal --prefix none -p dml-net-db)
    if grep -E '^(dml-compute|rusqlite|maud) ' <<<"$tree"; then
        echo "dml-net-db must build without the learners, SQL and the console" >&2
        return 1
    fi
    python -B -m pytest -q -p no:cacheprovider tests/wheel/test_backend.py
    cargo deny --locked check licenses bans sources
}

# The build has linted everything else; see .ci/rustc.
gate_clippy() {
    lower_priority
    cargo clippy --locked --target-dir "$target/planted" -p dml-core --features planted --lib --test planted -- -D warnings
}

gate_type-check() {
    lower_priority
    desktop_toolchain
    deny_warnings cargo check --locked --workspace --lib --bins --test programs --keep-going \
        --target aarch64-apple-darwin --target x86_64-pc-windows-msvc
}

gate_docs() {
    lower_priority
    DML_DOC_DIR=$target/doc RUSTDOC=$PWD/.ci/rustdoc cargo test --workspace --doc --locked
}

# `--all-targets` would also build a test harness for each target that has no tests.
gate_build() {
    deny_warnings cargo build --workspace --locked --lib --bins --tests --examples --bench '*'
}

# The README's first command trains a model, and its test command uses all that the first one has compiled.
gate_first-model() {
    local work unshared
    work=$(mktemp -d)
    compiled_files build --bin dml >"$work/run"
    compiled_files test --workspace --no-run >"$work/test"
    unshared=$(comm -23 "$work/run" "$work/test")
    if [[ -n $unshared ]]; then
        printf '%s\n' "$unshared" "the tests compile these again; enable their features in tests/features/Cargo.toml" >&2
        return 1
    fi
    DML_DATA=$work/data cargo run --locked -- train data/penguins.csv --target species
    rm -r "$work"
}

compiled_files() {
    cargo "$@" --locked --quiet --message-format json | grep -oE '/deps/[^"/]+\.rlib' | sort -u
}

# The README's test command, whose binaries .ci/test-runner divides between two steps. It includes the compatibility suite
# and 300 fixed simulation seeds.
gate_tests() { test_workspace tests; }
gate_compute-tests() { lower_priority; test_workspace compute-tests --tests; }

# test_workspace STEP [CARGO_OPTION…]
test_workspace() {
    local host log=$target/ci/$1.log
    host=$(rustc --print host-tuple | tr a-z- A-Z_)
    export "CARGO_TARGET_${host}_RUNNER=$PWD/.ci/test-runner $1"
    cargo test --workspace --locked --no-fail-fast "${@:2}" | tee "$log"
    echo "slowest tests:"
    sed -nE 's/^test (\S+) .* <([0-9]+)\.[0-9]+s>$/\2 s  \1/p' "$log" | sort -rn | sed -n 1,20p
}

gate_examples() {
    local example
    for example in examples/*.rs building_blocks three_nodes train; do
        echo "-- $example"
        "$target/debug/examples/$(basename "$example" .rs)" </dev/null
    done
}

gate_book() { lower_priority; conda_tools mdbook=0.5.2 && docs/build.sh; }
gate_portability() { bash tests/baseline/run.sh; }
gate_python() { bash clients/python/run.sh; }

gate_manifests() {
    lower_priority
    conda_tools actionlint=1.7.12
    actionlint .github/workflows/*.yml

    python_tools
    # Each Kubernetes object against its schema, then the references between them.
    find deploy/kubernetes deploy/autoscale/kubernetes -name '*.yaml' ! -name kustomization.yaml -exec kubernetes-validate --strict --no-warn {} +
    python deploy/kubernetes/check.py

    local unit complaints
    mkdir -p "$target/systemd"
    for unit in deploy/systemd/*.service; do
        sed "s|=/usr/bin/|=$target/debug/|" "$unit" >"$target/systemd/$(basename "$unit")"
    done
    # systemd-analyze only warns about an unknown key, so its output matters as well as its status.
    complaints=$(systemd-analyze verify --man=no "$target"/systemd/*.service 2>&1) || { echo "$complaints" && return 1; }
    if grep dml- <<<"$complaints"; then return 1; fi
    # The units support version 247, and this specifier needs 251.
    if grep %d deploy/systemd/*.service; then return 1; fi
}

# Every commit explores new seeds, and the same commit always gets the same ones.
gate_simulation() {
    lower_priority
    local commit
    commit=$(git rev-parse HEAD)
    export DML_FIRST=$((16#${commit:0:12})) DML_SEEDS=100
    echo "seeds $DML_FIRST to $((DML_FIRST + DML_SEEDS - 1))"
    run_tests --test it cluster::clusters_survive_everything
    run_tests --test it machines::clusters_survive_moving_machines
}

gate_fuzz() {
    lower_priority
    DML_FUZZ_SECONDS=2 run_tests --test it corpus::
}
