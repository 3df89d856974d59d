# Sourced by .ci/full.sh: builds DML for Windows with MinGW, and tests it under Wine.
windows=$target/platforms/windows
programs=$windows/x86_64-pc-windows-gnu/debug
export WINEPREFIX=$windows/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml=' LANG=C.UTF-8

install_wine() {
    packages wine wine64 gcc-mingw-w64-x86-64-win32
    [[ ! -f $windows/installed ]] || return 0
    rm -rf "$WINEPREFIX" "$windows/python"
    mkdir -p "$windows"
    wineboot --init
    wine winecfg -v win10
    wine reg add 'HKCU\Software\Wine\Drivers' /v Graphics /d null /f
    # Wine 8.0 lacks this library, without which no Rust program starts.
    x86_64-w64-mingw32-gcc -shared -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" tests/windows/prng.c -ladvapi32
    micromamba create --yes --quiet --prefix "$windows/python" --platform win-64 --override-channels --channel conda-forge python=3.11
    "$(.ci/python-env)/bin/python" -m pip install --quiet --no-compile --target "$windows/python/Lib/site-packages" \
        --platform win_amd64 --python-version 3.11 --only-binary :all: --requirement tests/windows/requirements.txt
    touch "$windows/installed"
}

# Runs a Cargo command for Windows. conda-forge has no standard library for MinGW, so that is built from its sources.
windows_cargo() (
    desktop_toolchain
    export RUSTC_BOOTSTRAP=1 CARGO_TARGET_DIR=$windows CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine
    local libraries=${RUSTC%/bin/rustc}/lib/rustlib name
    # -Zbuild-std leaves out these two objects.
    for name in rsbegin rsend; do
        local object=$libraries/x86_64-pc-windows-gnu/lib/$name.o
        mkdir -p "${object%/*}"
        [[ -f $object ]] || "$RUSTC" --target x86_64-pc-windows-gnu --emit=obj -o "$object" "$libraries/src/rust/library/rtstartup/$name.rs"
    done
    # The unit tests of dml-core have a package of their own, which compiles far faster.
    "${RUSTC%/*}/cargo" "$1" --workspace --exclude dml-core --locked -Zbuild-std --target x86_64-pc-windows-gnu "${@:2}"
)

build_for_windows() {
    # With a test among its targets, -Zbuild-std compiles everything in the form that the tests need.
    windows_cargo build --lib --bins --test programs
}

# The tests of the programs that run here. The others compile, but take too long under Wine, or expect the output of Unix.
PROGRAM_TESTS=(cli::attach:: laptops:: local_console:: machines::)

test_under_wine() {
    wineserver --persistent || true
    # The test harness of the Python extension does not start without python3.dll.
    WINEPATH=Z:$windows/python windows_cargo test --lib --test dml_core -- _golden cli::runtime::
    windows_cargo test --test programs -- "${PROGRAM_TESTS[@]}"
    cargo build --workspace --locked --lib --bins --examples
    python_tools
    DML_BIN=$target/debug DML_WINDOWS_BIN=$programs DML_WINDOWS_PYTHON=$windows/python \
        python -B -m pytest -q -p no:cacheprovider tests/windows
}
