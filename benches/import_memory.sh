#!/usr/bin/env bash
# Peak memory and time of importing a table from PostgreSQL, and of exporting it again:
# `bash benches/import_memory.sh DIR_OF_PROGRAMS [ROWS]`. The measured process is `dml` with its embedded cluster, so the
# figures include the worker and the db node. Needs the Debian packages postgresql and openssl. Fails at 256 MiB.
set -euo pipefail
programs=$(realpath "${1:?usage: import_memory.sh DIR_OF_PROGRAMS [ROWS]}")
rows=${2:-1000000}
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
. "$(dirname "$0")/../tests/transfers/servers.sh"

make_certificates
start_postgres
url=postgres://dml@127.0.0.1:$postgres_port/dml
export PGPASSWORD=$password DML_DATA=$work/dml DML_CONNECTIONS=$work/connections.toml
cat >"$DML_CONNECTIONS" <<EOF
[warehouse]
url = "$url"
password = { env = "PGPASSWORD" }
ca_file = "ca.pem"
EOF
psql -Xq "$url" <<EOF
create table customers as select
    n::bigint as id, md5(n::text) || '@example.org' as email, 'plan ' || n % 7 as plan, n % 90 as age,
    (random() * 500)::numeric(10, 2) as charges, random() as usage, nullif(n % 60, 0) as tenure,
    date '2020-01-01' + n % 2000 as joined, timestamptz '2026-01-01' + n * interval '1 second' as seen, n % 5 = 0 as churn
from generate_series(1, $rows) n
EOF

measure() {
    python3 - "$programs/dml" dataset "$@" <<'EOF'
import json, resource, subprocess, sys, time
start = time.monotonic()
rows = json.loads(subprocess.check_output([*sys.argv[1:], "--json"]))["rows"]
peak = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
print(f"{sys.argv[3]}: {rows:,} rows of 10 columns in {time.monotonic() - start:.1f} s, peak memory {peak:.0f} MiB")
sys.exit(peak >= 256)
EOF
}

measure import --connection warehouse --table customers
measure export customers --connection warehouse --table copy
