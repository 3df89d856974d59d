#!/usr/bin/env bash
# A processor without AVX2 and FMA comes to the same bytes: `bash tests/baseline/run.sh`. The golden tests, and those of the
# kernels that are compiled twice, run on an emulated one of 2008, where each kernel takes its plain path.
# On x86-64 Linux, it needs qemu-x86_64 (`apt-get install qemu-user`). Other platforms run the tests natively.
set -euo pipefail
cd "$(dirname "$0")/../.."
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER="nice -n 19 qemu-x86_64 -cpu Nehalem"
cargo test --workspace --locked --tests -- _golden prediction::quickscorer csv::number values::statistics \
    equal_catboosts match_the_libraries
