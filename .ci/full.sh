# Sourced by .ci/run: the long suites. Suite NAME is the function full_NAME.
FULL=(simulation injected-bugs fuzz otlp disks chaos memory static containers kubernetes install wheel upgrade semver advisories)

full_simulation() {
    DML_SEEDS=5000 run_tests --test cluster
    DML_SEEDS=2000 run_tests --test changes
}

full_injected-bugs() {
    cargo test --locked -p dml-core --features planted --test planted
}

full_fuzz() {
    DML_FUZZ_SECONDS=30 run_tests --test it corpus::
}

full_otlp() {
    run_tests --features otlp --test programs operate::a_collector
}

full_disks() {
    packages e2fsprogs mount
    run_tests --test programs nodes::disks:: -- --ignored
}

full_chaos() {
    packages faketime iproute2 iptables
    run_tests --test programs chaos:: -- --ignored
}

full_memory() {
    packages curl
    docker_engine
    cargo build --release --locked
    DML_BIN=$target/release bash tests/memory/run.sh
}

# The statically linked programs: they build, start quickly, idle cheaply, and train the README's first model within 5 s.
full_static() {
    packages curl
    deploy/dist.sh
    benches/idle.sh 5
    local work
    work=$(mktemp -d)
    timeout 5 dist/dml --data "$work/data" train data/penguins.csv --target species
    dist/dml --data "$work/data" predict penguins-species data/penguins.csv -o "$work/predictions.csv"
    [[ $(wc -l <"$work/predictions.csv") == 345 ]]
    rm -r "$work"
}

full_containers() {
    packages binutils curl iproute2 iptables jq nginx-light
    docker_engine
    run_tests --test it workflow_commands::a_container -- --ignored
    deploy/dist.sh
    local mode
    for mode in compose swarm search ensemble; do
        deploy/test.sh "$mode"
    done
    bash tests/onnx/image.sh
}

full_kubernetes() {
    packages binutils containerd containernetworking-plugins curl dnsmasq-base iproute2 iptables jq openssl
    conda_tools etcd kubernetes-client=1.34 kubernetes-node=1.34 kubernetes-server=1.34
    docker_engine
    deploy/dist.sh
    deploy/test.sh kubernetes
}

full_install() {
    bash tests/install/run.sh
}

full_wheel() {
    bash tests/wheel/run.sh
}

full_upgrade() {
    bash tests/upgrade/run.sh
}

full_semver() {
    bash tests/compat/semver.sh
}

# Needs network access to the RustSec advisory database.
full_advisories() {
    python_tools
    cargo deny --locked check advisories
}
