#!/bin/sh
# Writes the contents of the image with ONNX Runtime to dist/onnx/: dynamically linked `dml` and `worker`, and in root/ the
# library from the onnxruntime wheel and DuckDB, with every system library that they need. Needs pip.
#
# With PROGRAMS set to a directory, takes the programs from there. Otherwise compiles them, and passes the arguments to cargo.
set -eu
cd "$(dirname "$0")/.."
if [ -z "${PROGRAMS:-}" ]; then
    cargo build --locked --profile dist -p dml "$@"
    PROGRAMS=${CARGO_TARGET_DIR:-target}/dist
fi
out=dist/onnx
runtime=$out/root/opt/onnxruntime
rm -rf $out
deploy/image-files.sh $out
mkdir -p $runtime
cp "$PROGRAMS/dml" "$PROGRAMS/worker" $out

# The versions that the tests run against. The wheel duckdb-cli lacks the license, which the wheel duckdb has.
duckdb_version=$(sed -n 's/^duckdb-cli==//p' .ci/requirements.txt)
python3 -m pip install --quiet --disable-pip-version-check --no-deps --no-compile --target $out/wheel \
    "$(grep '^onnxruntime==' .ci/requirements.txt)" "duckdb-cli==$duckdb_version" "duckdb==$duckdb_version"
package=$out/wheel/onnxruntime
cp $package/capi/libonnxruntime* $package/LICENSE $package/ThirdPartyNotices.txt $runtime
duckdb=$out/root/usr/bin/duckdb
install -D $out/wheel/duckdb_cli/duckdb $duckdb
install -D -m 644 $out/wheel/duckdb-*.dist-info/licenses/LICENSE $out/root/usr/share/doc/duckdb/LICENSE
rm -r $out/wheel

for library in $(ldd $out/dml $out/worker $duckdb $runtime/libonnxruntime.so* | grep -o '[[:space:]]/[^ ]*' | sort -u); do
    install -D "$library" "$out/root$library"
done

# The operator StringNormalizer, as in scikit-learn's text vectorizers, changes case in the locale en_US.UTF-8. C.UTF-8 has
# the same case mappings, and comes with the C library.
mkdir -p $out/root/usr/lib/locale
cp -RL /usr/lib/locale/C.[uU][tT][fF]*8 $out/root/usr/lib/locale/en_US.utf8
