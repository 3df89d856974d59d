#!/usr/bin/env bash
# Run by run.sh, with `dml` on the PATH: `dml dataset import` and `dml dataset export`.
set -euo pipefail
cd "$(dirname "$0")/../.."
export DML_DATA=$TRANSFERS_DIRECTORY/dml DML_CONNECTIONS=$PWD/examples/workflows/connections.toml
export WAREHOUSE_URL=postgres://dml@127.0.0.1:$TRANSFERS_POSTGRES_PORT/dml WAREHOUSE_PASSWORD=$TRANSFERS_PASSWORD

# expect EXPRESSION COMMAND...: the Python expression must hold for the command's JSON output, `out`.
expect() {
    "${@:2}" --json | "$TRANSFERS_PYTHON" -c "import json, sys; out = json.load(sys.stdin); assert $1, out"
}

dml dataset add --example houses >/dev/null 2>&1
for _ in 1 2; do
    expect 'out["rows"] == 546' dml dataset export houses --connection warehouse --table houses --replace
done
test "$(PGPASSWORD=$WAREHOUSE_PASSWORD psql -XAtc 'select count(*) from houses' "$WAREHOUSE_URL")" = 546
expect '(out["name"], out["rows"]) == ("houses", 546)' dml dataset import --connection warehouse --table houses
expect '(out["name"], out["rows"]) == ("small", 2)' dml dataset import --connection warehouse --name small \
    --query 'select * from houses where bedrooms <= :most' --param most=1
expect 'out["version"] == 1' dml dataset export small --file out/small.csv

# Each process names its statements alike, including those that look up an enum. The pooler has only two sessions.
WAREHOUSE_URL=postgres://dml@127.0.0.1:$TRANSFERS_POOLER_PORT/dml
postgres() { PGPASSWORD=$WAREHOUSE_PASSWORD psql -XAtqc "$1" "$WAREHOUSE_URL"; }
postgres "create type mood as enum ('ok'); create table moods as select 1 as id, 'ok'::mood, '' as note"
for _ in 1 2 3; do
    expect '"empty-strings" in [note["code"] for note in out["notes"]]' dml dataset import --connection warehouse --table moods
done
postgres 'create table latest (id int primary key); insert into latest values (1), (2)'
expect 'out["rows"] == 1' dml dataset export moods --connection warehouse --table latest --upsert id --add-columns
expect 'out["rows"] == 1' dml dataset export moods --connection warehouse --table latest --partition mood=ok
test "$(postgres 'select id, mood from latest order by id' | xargs)" = '1|ok 2|'

# The manual's example replaces the rows of its week, however often it runs.
postgres 'create schema if not exists ml'
{
    cat <<'TOML'
name = "manual"
trigger = { cron = "0 3 * * MON" }
steps.scores.sql = { query = "select :start_date as week, price from small", tables = { small = "small" } }
TOML
    sed -n '/^```toml/,/^```$/{/^```$/q;/```/!p}' docs/reference/databases.md
} >"$TRANSFERS_DIRECTORY/manual.toml"
for _ in 1 2; do dml workflow run "$TRANSFERS_DIRECTORY/manual.toml"; done
test "$(postgres 'select count(*) from ml.scores')" = 2

# These settings affect the whole server, so no other test may run meanwhile.
WAREHOUSE_URL=mysql://dml@127.0.0.1:$TRANSFERS_MYSQL_PORT/dml
mysql_admin() { mariadb --no-defaults --socket="$TRANSFERS_DIRECTORY/mariadb/socket" --user=root -e "$1"; }
mysql_admin 'set global sql_select_limit = 1, global innodb_force_primary_key = on'
expect 'out["rows"] == 2' dml dataset export small --connection warehouse --table small
expect 'out["rows"] == 2 and "dml_row_id" not in str(out)' dml dataset import --connection warehouse --table small
mysql_admin 'set global sql_select_limit = default, global innodb_force_primary_key = off'
echo "commands: ok"
