# Sourced by .ci/run: installs and starts what the checks need.

# Installs the Debian packages among the arguments that are missing.
packages() {
    local package missing=()
    for package in "$@"; do
        [[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
    done
    ((${#missing[@]})) || return 0
    local sudo=()
    ((EUID == 0)) || sudo=(sudo)
    "${sudo[@]}" apt-get update -qq
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# Puts the shared Python environment first on the PATH of the current step.
python_tools() {
    local venv
    venv=$(.ci/python-env)
    PATH=$venv/bin:$PATH
}

# Installs packages from conda-forge, and puts their programs on the PATH of the current step.
conda_tools() {
    command -v micromamba >/dev/null || { echo "install micromamba, which is needed for: $*" >&2 && return 1; }
    local prefix
    prefix=$target/conda/$(sha256sum <<<"$*" | cut -c1-12)
    if [[ ! -f $prefix/installed ]]; then
        rm -rf "$prefix"
        micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
        touch "$prefix/installed"
    fi
    PATH=$PATH:$prefix/bin
}

# Installs PostgreSQL, PgBouncer and MariaDB.
database_servers() {
    packages openssl mariadb-server-core mariadb-client-core pgbouncer
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || packages postgresql
}

# Makes sure that a Docker engine answers.
docker_engine() {
    if docker info &>/dev/null; then return; fi
    command -v dockerd >/dev/null || packages docker.io docker-compose
    setsid dockerd &>/tmp/dockerd.log &
    timeout 30 sh -c 'until docker info; do sleep 1; done' &>/dev/null ||
        { echo "the Docker engine does not start; see /tmp/dockerd.log" >&2 && return 1; }
}

# Runs selected tests. Always with --workspace, so that features resolve as in the README's test command and nothing is
# compiled again. Fails if the filter matches no test, as happens after a rename.
run_tests() {
    local log
    log=$(mktemp)
    cargo test --workspace --locked "$@" | tee "$log"
    grep -q '^test result: ok\. [1-9]' "$log" || { echo "no test matches: $*" >&2 && return 1; }
    rm "$log"
}

# Runs a Cargo command, and fails if the compiler warns. Cargo repeats the warnings of what it does not compile again. Unlike
# `-D warnings`, this changes no flag, so daily work can share the build.
deny_warnings() {
    local log
    log=$(mktemp)
    "$@" 2>&1 | tee "$log"
    if grep -E '^warning: .* generated [0-9]+ warning' "$log"; then return 1; fi
    rm "$log"
}
