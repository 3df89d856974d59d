#!/usr/bin/env bash
# Builds the image with ONNX Runtime and serves an imported model in it. Needs Docker and pip, but no registry.
# PROGRAMS is passed to deploy/dist-onnx.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."
name=dmltest-onnx
work=$(mktemp -d)
trap 'rm -r "$work"; docker volume rm $name >/dev/null; docker rmi $name >/dev/null' EXIT

deploy/dist-onnx.sh
docker build -q -f deploy/Dockerfile --build-arg PROGRAM=dml -t $name --target onnx-prebuilt dist/onnx

# As restricted as the containers of deploy/compose.yaml.
dml() {
    docker run --rm --network none --read-only --cap-drop ALL --security-opt no-new-privileges:true \
        -v $name:/var/lib/dml -v "$PWD/data/penguins.csv:/penguins.csv:ro" -v "$work:/text:ro" $name "$@"
}
dml train /penguins.csv --target species --model logistic
dml model download penguins-species --format onnx -o /var/lib/dml/exported.onnx
dml deploy /var/lib/dml/exported.onnx --name imported
imported=$(dml deployment query imported /penguins.csv | cut -d, -f1)
native=$(dml predict penguins-species /penguins.csv -o - | cut -d, -f1)
[[ $(wc -l <<<"$imported") == 345 && $imported == "$native" ]]

# A text vectorizer needs a locale.
"$(.ci/python-env)/bin/python" tests/onnx/text_model.py "$work"
chmod -R a+rX "$work"
dml deploy /text/model.onnx --name text
dml deployment query text /text/rows.csv | cut -d, -f1 | diff - "$work/expected.csv"
