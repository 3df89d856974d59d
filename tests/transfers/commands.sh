#!/usr/bin/env bash
# Run by run.sh, with `dml` on the PATH: `dml dataset import`, `dml dataset export` and the example for PostgreSQL.
set -euo pipefail
cd "$(dirname "$0")/../.."
export DML_DATA=$TRANSFERS_DIRECTORY/dml DML_CONNECTIONS=examples/workflows/connections.toml
export WAREHOUSE_URL=postgres://dml@127.0.0.1:$TRANSFERS_POSTGRES_PORT/dml WAREHOUSE_PASSWORD=$TRANSFERS_PASSWORD
# The S3 server stands in for the chat service, which gets no request while the database is up.
export CHAT_URL=http://127.0.0.1:$TRANSFERS_S3_PORT/chat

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

expect 'sorted(out["steps"][step]["state"] for step in ("alert", "deploy_a", "deploy_b")) == ["skipped", "skipped", "succeeded"]' \
    dml workflow run examples/workflows/churn-postgres.toml
echo "commands: ok"
