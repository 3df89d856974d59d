# Sourced by .ci/run: Rust toolchains for other platforms, from conda-forge. Each is the latest that has their libraries.

desktop_tools() {
    conda_tools rust{,-src}=1.96.0 rust-std-{aarch64-apple-darwin,x86_64-pc-windows-msvc}=1.96.0
}

# For macOS and Windows.
desktop_toolchain() {
    desktop_tools
    use_installed_toolchain platforms
    unset RUSTC_WRAPPER
    export {CC,AR}_{aarch64_apple_darwin,x86_64_pc_windows_msvc}="$PWD/tests/platforms/empty-output"
}

aarch64_toolchain() {
    conda_tools rust=1.94.0 rust-std-aarch64-unknown-linux-gnu=1.94.0
    use_installed_toolchain platforms/aarch64
    export RUSTC_WRAPPER=$PWD/tests/platforms/rustc-wrapper
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
}

# use_installed_toolchain DIRECTORY: conda_tools has appended the toolchain to the PATH, after the usual one.
use_installed_toolchain() {
    export RUSTC=${PATH##*:}/rustc CARGO_TARGET_DIR=$target/$1 CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc
}
