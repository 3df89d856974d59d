#!/usr/bin/env bash
# Transfers against real servers: `bash tests/transfers/run.sh [TEST]`. Installs PostgreSQL, PgBouncer and MariaDB from
# Debian's packages if they are missing, and uses moto as the S3 server. All listen on loopback.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
. "$root/.ci/tools.sh"
. "$root/tests/transfers/servers.sh"
cd "$root"

database_servers

make_certificates
s3_port=$(free_port)
s3_tls_port=$(free_port)
# After the four requests that create a bucket and a user, each server checks every signature.
INITIAL_NO_AUTH_ACTION_COUNT=4 "$venv/bin/moto_server" -H 127.0.0.1 -p "$s3_port" >"$work/s3.log" 2>&1 &
INITIAL_NO_AUTH_ACTION_COUNT=4 "$venv/bin/moto_server" -H 127.0.0.1 -p "$s3_tls_port" -s -c "$work/server.pem" \
    -k "$work/server.key" >"$work/s3-tls.log" 2>&1 &
start_postgres
start_pooler
start_mariadb
await "$work/s3.log" bash -c "exec 3<>/dev/tcp/127.0.0.1/$s3_port 4<>/dev/tcp/127.0.0.1/$s3_tls_port"

export TRANSFERS_DIRECTORY=$work TRANSFERS_PASSWORD=$password TRANSFERS_PYTHON=$python
export TRANSFERS_POSTGRES_PORT=$postgres_port TRANSFERS_POOLER_PORT=$pooler_port TRANSFERS_MYSQL_PORT=$mysql_port
export TRANSFERS_S3_PORT=$s3_port TRANSFERS_S3_TLS_PORT=$s3_tls_port
"$python" tests/transfers/store.py prepare
# The Python environment has the program `duckdb`.
PATH=$PATH:$venv/bin
run_tests --test it "transfers::${1:-}" -- --ignored
PATH=$programs:$PATH bash tests/transfers/commands.sh
# This comes last, because it replaces the servers' certificates.
PATH=$programs:$PATH bash tests/transfers/connections.sh
