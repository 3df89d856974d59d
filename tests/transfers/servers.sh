# Sourced by run.sh and by benches/import_memory.sh. Starts servers on loopback, with their files in `work`. They are jobs of
# the calling shell. The user `dml` owns the database `dml`, with the password below.
password='s3cr3t/p@ss word'

free_port() {
    python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'
}

# await LOG COMMAND...: repeats the command until it succeeds, or shows the log after a minute.
await() {
    for _ in $(seq 600); do "${@:2}" >/dev/null 2>&1 && return || sleep 0.1; done
    cat "$1" >&2
    return 1
}

# Two authorities, and a certificate of the first for 127.0.0.1.
make_certificates() {
    local name key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2)
    for name in ca other-ca; do
        openssl req -x509 "${key[@]}" -keyout "$work/$name.key" -out "$work/$name.pem" -subj "/CN=$name" 2>/dev/null
    done
    openssl req -x509 "${key[@]}" -keyout "$work/server.key" -out "$work/server.pem" -subj /CN=server \
        -CA "$work/ca.pem" -CAkey "$work/ca.key" -addext subjectAltName=IP:127.0.0.1 \
        -addext basicConstraints=critical,CA:FALSE 2>/dev/null
}

# Sets `postgres_port`.
start_postgres() {
    local bin home=$work/postgres as=()
    bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)
    postgres_port=$(free_port)
    mkdir "$home"
    install -m 600 "$work"/server.{key,pem} "$home"
    if ((EUID == 0)); then
        # PostgreSQL refuses to run as root.
        as=(setpriv --reuid nobody --regid nogroup --clear-groups)
        chown -R nobody "$home"
        chmod o+x "$work"
    fi
    env -C "$home" "${as[@]}" "$bin/initdb" --no-sync -U admin -E UTF8 --locale C --auth-local trust \
        --auth-host scram-sha-256 data >"$work/postgres.log"
    # The time zone is not UTC, to show that transfers do not depend on it.
    env -C "$home" "${as[@]}" "$bin/postgres" -D data -h 127.0.0.1 -p "$postgres_port" -k "$home" -F -l \
        -c ssl_cert_file="$home/server.pem" -c ssl_key_file="$home/server.key" -c timezone=Asia/Tokyo \
        >>"$work/postgres.log" 2>&1 &
    local admin=(psql -Xq -h "$home" -p "$postgres_port" -U admin postgres)
    await "$work/postgres.log" "${admin[@]}" -c 'select 1'
    "${admin[@]}" -c "create user dml password '$password'" -c 'create database dml owner dml'
}

# Sets `pooler_port`: PgBouncer in transaction mode, which alternates between two sessions of PostgreSQL.
start_pooler() {
    local home=$work/pooler as=() program
    program=$(PATH=$PATH:/usr/sbin command -v pgbouncer)
    pooler_port=$(free_port)
    mkdir "$home"
    echo "\"dml\" \"$password\"" >"$home/users"
    printf '%s\n' '[databases]' "dml = host=127.0.0.1 port=$postgres_port" '[pgbouncer]' 'listen_addr = 127.0.0.1' \
        "listen_port = $pooler_port" 'unix_socket_dir =' 'auth_type = scram-sha-256' "auth_file = $home/users" \
        'pool_mode = transaction' 'default_pool_size = 2' 'server_round_robin = 1' >"$home/ini"
    # Later versions can track prepared statements, which would hide their misuse.
    if dpkg --compare-versions "$("$program" -V | awk 'NR == 1 { print $2 }')" ge 1.21; then
        echo 'max_prepared_statements = 0' >>"$home/ini"
    fi
    if ((EUID == 0)); then
        as=(setpriv --reuid nobody --regid nogroup --clear-groups)
        chown -R nobody "$home"
    fi
    "${as[@]}" "$program" "$home/ini" >"$work/pooler.log" 2>&1 &
    await "$work/pooler.log" env PGPASSWORD="$password" psql -X -h 127.0.0.1 -p "$pooler_port" -U dml -c 'select 1'
}

# Sets `mysql_port`.
start_mariadb() {
    local home=$work/mariadb
    mysql_port=$(free_port)
    local options=(--no-defaults --datadir="$home" --user="$(id -un)" --innodb-log-file-size=16M --innodb-use-native-aio=0)
    mariadb-install-db "${options[@]}" --auth-root-authentication-method=normal --skip-test-db >"$work/mariadb.log" 2>&1
    # Neither UTC nor strict mode, to show that transfers do not depend on them.
    PATH=$PATH:/usr/sbin mariadbd "${options[@]}" --bind-address=127.0.0.1 --port="$mysql_port" --socket="$home/socket" \
        --pid-file="$home/pid" --ssl-cert="$work/server.pem" --ssl-key="$work/server.key" --skip-name-resolve \
        --default-time-zone=+09:00 --sql-mode= --innodb-flush-log-at-trx-commit=0 >>"$work/mariadb.log" 2>&1 &
    local admin=(mariadb --no-defaults --socket="$home/socket" --user=root -e)
    await "$work/mariadb.log" "${admin[@]}" 'select 1'
    "${admin[@]}" "create database dml character set utf8mb4; grant all on dml.* to dml identified by '$password'"
}
