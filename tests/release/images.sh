#!/usr/bin/env bash
# Loads the images in dist/release, and checks their tags and their root certificates. Needs Docker and openssl.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"
bundle=/etc/ssl/certs/ca-certificates.crt

version=$("$root/dist/dml" --version | cut -d' ' -f2)
docker load --input "$root/dist/release/images-$version-"*.tar.gz
for image in dml dml-db dml-worker dml-onnx dml-worker-onnx; do
    [[ $(docker run --rm --network none "$image:$version" --version) == *" $version" ]]
    container=$(docker create "$image:$version")
    docker cp "$container:$bundle" roots.pem
    docker rm "$container" >/dev/null
    openssl crl2pkcs7 -nocrl -certfile roots.pem | openssl pkcs7 -print_certs -noout >subjects
    grep -q 'Amazon Root CA 1' subjects
done
docker run --rm --network none "dml-onnx:$version" dataset sql 'select 1234 // 2 as n' --engine duckdb | grep 617

key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2)
openssl req -x509 "${key[@]}" -keyout ca.key -out ca.pem -subj /CN=authority 2>/dev/null
openssl req -x509 "${key[@]}" -keyout server.key -out server.pem -subj /CN=server -CA ca.pem -CAkey ca.key \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE 2>/dev/null
cp "$root/data/penguins.csv" .
openssl s_server -WWW -accept 127.0.0.1:0 -cert server.pem -key server.key &>server.log &
timeout 30 sh -c 'until grep -q ^ACCEPT server.log; do sleep 0.1; done'
url=https://$(sed -n 's/^ACCEPT //p' server.log)/penguins.csv

# No public authority certifies a local server. It must be refused until its authority is in the image's bundle.
cat ca.pem >>roots.pem
for image in dml dml-onnx; do
    if docker run --rm --network host "$image:$version" dataset add "$url" 2>refusal; then exit 1; fi
    grep UnknownIssuer refusal || { cat refusal && exit 1; }
    docker run --rm --network host -v "$work/roots.pem:$bundle:ro" "$image:$version" dataset add "$url" 2>&1 | grep '344 rows'
done
