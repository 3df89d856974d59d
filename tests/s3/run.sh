#!/usr/bin/env bash
# Models to an object store and back, with a store that looks at signatures, plain and over TLS: `bash tests/s3/run.sh`.
# Wants python3 with venv, SeaweedFS (`weed`, or $WEED), nginx, tinyproxy and openssl.
set -euo pipefail
. "$(dirname "$0")/../prepare.sh"
cd "$work"

# An authority, and a certificate of it for the store.
key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2)
openssl req -x509 "${key[@]}" -keyout ca.key -out ca.pem -subj "/CN=authority" 2>/dev/null
openssl req -x509 "${key[@]}" -keyout store.key -out store.pem -subj "/CN=store" -CA ca.pem -CAkey ca.key \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE 2>/dev/null

. "$root/tests/s3/servers.sh"
"$programs/dml" train "$root/data/penguins.csv" --target species --model logistic --model gaussian_nb \
    --name "our birds, 2026 #1" 2>/dev/null >/dev/null
"$python" "$root/tests/s3/check.py" "$programs/dml" "$AWS_ENDPOINT_URL" "$TLS_ENDPOINT"
"$python" "$root/tests/s3/aws_features.py" "$programs/dml"
