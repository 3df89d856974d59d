#!/usr/bin/env bash
# Coverage-guided fuzzing of one target with libFuzzer: `fuzz/run.sh TARGET [LIBFUZZER_OPTION…]`, for example
# `fuzz/run.sh csv -max_total_time=60`. Needs cargo-fuzz. New inputs go to fuzz/.libfuzzer/corpus; fuzz/corpus only seeds it.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${1:?name a target from fuzz/fuzz_targets}
corpora=("fuzz/.libfuzzer/corpus/$target")
mkdir -p "${corpora[0]}"
if [[ -d fuzz/corpus/$target ]]; then corpora+=("fuzz/corpus/$target"); fi
exec cargo fuzz run --fuzz-dir fuzz/.libfuzzer --sanitizer none "$target" "${corpora[@]}" -- "${@:2}"
