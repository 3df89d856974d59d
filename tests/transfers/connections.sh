#!/usr/bin/env bash
# Run by run.sh, with `dml` on the PATH: database URLs and certificates. It replaces the servers' certificates, so it runs last.
set -euo pipefail
cd "$TRANSFERS_DIRECTORY"
export DML_DATA=$PWD/dml-connections DML_CONNECTIONS=$PWD/urls.toml PGPASSWORD=$TRANSFERS_PASSWORD
postgres=postgres://dml@127.0.0.1:$TRANSFERS_POSTGRES_PORT/dml
mysql=mysql://dml@127.0.0.1:$TRANSFERS_MYSQL_PORT/dml

# expect STATUS TEXT URL [FIELDS [CONDITION]]: an import ends as `ok` or `failed`, and prints the text. It has a row only
# if the SQL condition holds.
expect() {
    local status=ok
    printf '[db]\nurl = "%s"\npassword = { env = "TRANSFERS_PASSWORD" }\n%s\n' "$3" "${4:-}" >urls.toml
    dml dataset import --connection db --query "select a from (select 1 as a) t where ${5:-true}" >import.log 2>&1 ||
        status=failed
    if [[ $status != "$1" || $(<import.log) != *"$2"* ]]; then
        echo "$3 ${4:-}: expected $1 with '$2', but got $status: $(<import.log)" >&2
        exit 1
    fi
}

# like_psql TEXT MODE CA: with both servers, an import works exactly if psql can connect.
like_psql() {
    local status=ok
    psql -X "$postgres?sslmode=$2&sslrootcert=$3" -c 'select 1' >/dev/null 2>&1 || status=failed
    expect "$status" "$1" "$postgres?sslmode=$2&sslrootcert=$3"
    expect "$status" "$1" "$mysql?sslmode=$2" "ca_file = '$3'" "$mysql_is_encrypted"
}

# serve CERTIFICATE [VERSION]: both servers switch to it, and PostgreSQL to that version of TLS.
serve() {
    cat "$1" >server.pem
    cat "$1" >postgres/server.pem
    psql -Xq -h "$PWD/postgres" -p "$TRANSFERS_POSTGRES_PORT" -U admin postgres \
        -c "alter system set ssl_max_protocol_version = '${2:-}'" -c 'select pg_reload_conf()' >/dev/null
    mariadb --no-defaults --socket=mariadb/socket --user=root -e 'flush ssl'
}

# sign FILE COMMON_NAME DAYS: a certificate without extensions.
sign() {
    openssl req -new -key server.key -subj "/CN=$2" |
        openssl x509 -req -CA ca.pem -CAkey ca.key -set_serial 1 -days "$3" -out "$1" 2>/dev/null
}

mysql_is_encrypted="(select variable_value <> '' from information_schema.session_status where variable_name = 'ssl_cipher')"
sign expired.pem 127.0.0.1 0
sign common-name.pem 127.0.0.1 2
openssl req -x509 -key server.key -subj /CN=127.0.0.1 -days 2 -out self-signed.pem
openssl req -x509 -key server.key -subj /CN=generated -days 2 -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=critical,CA:FALSE -out nameless.pem
# An authority with the right name and another key.
openssl req -x509 -key other-ca.key -subj /CN=ca -days 2 -out namesake.pem

expect ok '' "$postgres?sslmode=require&channel_binding=require&connect_timeout=10&application_name=etl&options=-c%20search_path%3Dml" \
    "verify = 'none'" "current_setting('application_name') = 'etl' and current_setting('search_path') = 'ml'"
expect ok '' "postgresql:///dml?user=dml&host=$PWD/absent,$PWD/postgres&port=$TRANSFERS_POSTGRES_PORT&target_session_attrs=primary"
expect failed 'unlike in psql' "$postgres?sslmode=require"
expect ok 'certificate unverified' "$postgres?sslmode=prefer" '' '(select ssl from pg_stat_ssl where pid = pg_backend_pid())'
expect ok 'certificate unverified' "$mysql?ssl-mode=REQUIRED&charset=utf8mb4" '' "$mysql_is_encrypted"

serve self-signed.pem
like_psql '' verify-full self-signed.pem
like_psql 'ca_file must hold' verify-ca ca.pem

serve nameless.pem
like_psql 'name unverified' verify-ca ca.pem
like_psql 'use the name' verify-full ca.pem

serve common-name.pem TLSv1.2
like_psql '' verify-full ca.pem
like_psql 'ca_file must hold' verify-full namesake.pem

serve expired.pem
# A certificate is valid throughout its last second.
sleep 1
like_psql 'renew' verify-full ca.pem
echo "connections: ok"
