#!/usr/bin/env bash
# Renders the manual in target/book/html. Needs mdBook 0.5, and fails if it warns.
set -euo pipefail
cd "$(dirname "$0")/.."
book=${CARGO_TARGET_DIR:-target}/book

# The pages link to files elsewhere in the repository, so the book has the repository's layout.
rm -rf "$book"
mkdir -p "$book/src"
tar -c ./*.md docs deploy examples dml-core/examples .github tests/compat/README.md | tar -x -C "$book/src"
cp docs/book.toml "$book"
sed -e 's|](|](docs/|' -e 's|docs/\.\./||' docs/SUMMARY.md >"$book/src/SUMMARY.md"
printf '\n[Contents](docs/SUMMARY.md)\n' >>"$book/src/SUMMARY.md"
mdbook build "$book" 2>&1 | tee "$book/log"
! grep -q WARN "$book/log"
