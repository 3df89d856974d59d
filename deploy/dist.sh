#!/bin/sh
# Programs that need nothing of the machine that they run on, in dist/, and the other files of an image.
# Arguments, such as `--features otlp`, are for cargo. The target is named so that what is compiled for this machine alone,
# macros and build scripts, is not static.
set -eu
cd "$(dirname "$0")/.."
target=$(rustc -vV | sed -n 's/^host: //p')
export RUSTFLAGS="-C target-feature=+crt-static"
cargo build --locked --profile dist -p dml --target "$target" "$@"
deploy/image-files.sh dist
for program in dml db worker; do
    cp -f "${CARGO_TARGET_DIR:-target}/$target/dist/$program" "dist/$program"
done
