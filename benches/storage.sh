#!/usr/bin/env bash
# Training on tables in SeaweedFS on loopback, against the db node's disk: `DML_BIN=target/release bash benches/storage.sh`.
# Needs SeaweedFS (see tests/s3/seaweedfs.sh), Linux, and 10 GB in TMPDIR. Fails if a target is missed.
set -euo pipefail
DML_BIN=$(realpath "${DML_BIN:?set DML_BIN to the directory of a release build}")
. "$(dirname "$0")/../tests/prepare.sh"
. "$root/tests/s3/seaweedfs.sh"
start_seaweedfs "$work/s3"
"$python" "$root/benches/storage_comparison.py" "$programs" "$work" "$@"
stop_seaweedfs
