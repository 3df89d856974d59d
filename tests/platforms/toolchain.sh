# Sourced by .ci/full.sh: a Rust toolchain for other platforms, from conda-forge.

cross_toolchain() {
    local version=1.94.0 tools=$PWD/tests/platforms
    conda_tools rust=$version rust-std-{aarch64-unknown-linux-gnu,aarch64-apple-darwin,x86_64-pc-windows-msvc}=$version
    # conda_tools has appended the toolchain to the PATH, after the usual one.
    export RUSTC=${PATH##*:}/rustc RUSTC_WRAPPER=$tools/rustc-wrapper CARGO_TARGET_DIR=$target/platforms
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc

    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
    export {CC,AR}_{aarch64_apple_darwin,x86_64_pc_windows_msvc}="$tools/empty-output"
}
