#!/usr/bin/env bash
# Asks a running worker whatever its OpenAPI document allows and what it does not, and compares the answers with the
# document: `bash tests/openapi/run.sh`. Wants python3 with venv, and PyPI.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
url=http://127.0.0.1:7490
cluster "$url"
# Something to be found: by this name things of all kinds are looked for too.
"$programs/dml" --cluster "$url" train "$root/data/penguins.csv" --target species --name penguins --model logistic >/dev/null
cd "$work"
event_streams='^/v1/[a-z]+/\{id\}/events$'
# What a schema cannot say is refused, too: tables that are not there, targets without columns.
# Schemathesis discards generated names that cannot be a path segment, for some operations more than its health check allows.
"$venv/bin/schemathesis" --config-file "$root/tests/openapi/previews.toml" run "$url/openapi.json" --max-examples "${1:-40}" \
    --seed 1 --generation-database none \
    --checks all --exclude-checks positive_data_acceptance --suppress-health-check filter_too_much \
    --exclude-path-regex "$event_streams"

# Generated names almost never exist, so test the ledger's routes again on names that do, and keep those names.
send() { curl -sSf -o /dev/null -X "$1" "$url/v1/$2" -H "content-type: application/json" -d "$3"; }
"$programs/dml" --cluster "$url" train "$root/data/penguins.csv" --target species --name penguins --model logistic >/dev/null
send PUT files/penguins content
send POST registry/penguins/versions '{"model": "penguins", "tags": {"team": "birds"}}'
send PUT registry/penguins/aliases/champion '{"version": 1}'
"$venv/bin/schemathesis" --config-file "$root/tests/openapi/names.toml" run "$url/openapi.json" --max-examples "${1:-40}" \
    --seed 1 --generation-database none --checks all --exclude-checks positive_data_acceptance \
    --include-path-regex '^/v1/(file|registry|ledger)' --exclude-method DELETE

# The document describes a whole event stream, which is a string. Schemathesis would compare each parsed event with that.
"$programs/dml" --cluster "$url" tune "$root/data/penguins.csv" --target species --name streamed --model logistic --trials 2 >/dev/null
"$programs/dml" --cluster "$url" train "$root/data/penguins.csv" --target species --name streamed --model logistic >/dev/null
"$venv/bin/schemathesis" --config-file "$root/tests/openapi/streams.toml" run "$url/openapi.json" --max-examples "${1:-40}" \
    --seed 1 --generation-database none --checks all --exclude-checks positive_data_acceptance,response_schema_conformance \
    --include-path-regex "$event_streams"
