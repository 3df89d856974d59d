# Builds and tests the artifacts of every platform. A tag such as v1.2.3 also attaches those that pass to a draft release.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    name: ${{ matrix.platform }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x86_64, runner: ubuntu-24.04 }
          - { platform: linux-aarch64, runner: ubuntu-24.04-arm }
          - { platform: macos-aarch64, runner: macos-15 }
          - { platform: macos-x86_64, runner: macos-15-intel }
          - { platform: windows-x86_64, runner: windows-2022 }
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
      TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - name: Run the golden tests
        run: cargo test --locked --profile dist -p dml-core -p 'dml-compute*' --lib -- _golden
      - name: Prepare to sign and notarize
        if: runner.os == 'macOS'
        env:
          APPLE_CERTIFICATE: ${{ secrets.APPLE_CERTIFICATE }}
          APPLE_CERTIFICATE_PASSWORD: ${{ secrets.APPLE_CERTIFICATE_PASSWORD }}
          APPLE_ID: ${{ secrets.APPLE_ID }}
          APPLE_PASSWORD: ${{ secrets.APPLE_PASSWORD }}
          APPLE_TEAM: ${{ secrets.APPLE_TEAM }}
        run: bash deploy/macos-sign.sh prepare
      - name: Build the artifacts
        if: runner.os != 'Linux'
        run: python deploy/release.py --tag "$TAG"
      # The container decides which glibc the programs need, whatever the runner has.
      - name: Build the artifacts on Debian 12
        if: runner.os == 'Linux'
        run: |
          docker run --rm --volume "$PWD:/source" --workdir /source --env TAG --env CARGO_TARGET_DIR=/tmp/target \
            --volume /var/run/docker.sock:/var/run/docker.sock --volume /usr/bin/docker:/usr/bin/docker:ro \
            --volume /usr/libexec/docker:/usr/libexec/docker:ro "rust:$RUSTUP_TOOLCHAIN-bookworm" \
            sh -c "apt-get update && apt-get install --yes python3-venv && python3 deploy/release.py --tag \"\$TAG\""
      - name: Train and predict with the archives and the wheel
        run: python tests/release/check.py
      - name: Check the images
        if: runner.os == 'Linux'
        run: bash tests/release/images.sh
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.platform }}
          path: dist/release
          if-no-files-found: error

  draft:
    if: ${{ !cancelled() && github.ref_type == 'tag' }}
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          path: platforms
      - name: Verify and merge the checksums
        run: |
          mkdir release
          # A single artifact is unpacked without a directory of its own. Without any, this step fails.
          shopt -s globstar failglob
          for sums in platforms/**/SHA256SUMS; do
            platform=$(dirname "$sums")
            (cd "$platform" && sha256sum --check SHA256SUMS && rm SHA256SUMS)
            cp "$platform"/* release
          done
          (cd release && sha256sum -- *) >SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          NOTES: See CHANGELOG.md.${{ needs.build.result != 'success' && ' Some platforms failed their tests, and are left out.' || '' }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "$NOTES" release/* SHA256SUMS
