# shellcheck shell=bash
# Sourced by .ci/run and .ci/cargo: keeps builds, tools and Python environments between runs, outside the checkout.
#
# Cargo decides by paths and modification times what to compile, and a fresh clone changes both. Everything is therefore
# built from one copy of the checkout, in which only the files whose content has changed get a new time.
cache=$(realpath -m "${DML_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/dml-ci}")
sources=$cache/src
target=$cache/target

# open_cache CHECKOUT: makes `sources` equal to the checkout, and points Cargo at `target`. Descriptor 9 holds the lock.
open_cache() {
    claim_cache "$1"
    exec 9>"$cache/lock"
    flock --nonblock 9 || { echo "waiting for another run that uses $cache" >&2 && flock 9; }
    touch "$cache/opened"
    mkdir -p "$sources" "$target"
    limit_cache
    copy_checkout "$1"
    discard_stale_outputs
    export CARGO_TARGET_DIR=$target RUSTC_WRAPPER=$sources/.ci/rustc
    # As in clients/python/run.sh, which would otherwise compile PyO3 again.
    export PYO3_NO_PYTHON=1
}

# The other functions delete files, so they must never get a directory with other content.
claim_cache() {
    if [[ $cache/ == "$1"/* || $1/ == "$cache"/* ]]; then
        echo "the cache $cache overlaps the checkout; set DML_CI_CACHE to another directory" >&2
        return 1
    fi
    mkdir -p "$cache"
    if [[ ! -f $cache/lock && -n $(ls -A "$cache") ]]; then
        echo "$cache has other files; set DML_CI_CACHE to a new directory" >&2
        return 1
    fi
}

# Removes the least useful parts until the cache is within its limit.
limit_cache() {
    local limit=${DML_CI_CACHE_MIB:-30720} part
    [[ $limit =~ ^[0-9]+$ ]] || { echo "DML_CI_CACHE_MIB must be an integer, not '$limit'" >&2 && return 1; }
    for part in "$target"/{dist,release,platforms,*-linux-*,debug/incremental,debug,}; do
        [[ -e $part ]] || continue
        (($(du -sm "$cache" | cut -f1) > limit)) || break
        echo "the cache exceeds $limit MiB; removing $part" >&2
        rm -rf "$part"
    done
    mkdir -p "$target"
}

copy_checkout() {
    command -v rsync >/dev/null || packages rsync
    rsync --recursive --links --perms --checksum --delete --delete-excluded \
        --exclude /.git --exclude-from "$1/.gitignore" "$1/" "$sources"
    # Some checks read the history.
    local repository
    if repository=$(git -C "$1" rev-parse --absolute-git-dir 2>/dev/null); then
        echo "gitdir: $repository" >"$sources/.git"
    fi
}

# Removes what Cargo would keep although a cold build would not produce it.
discard_stale_outputs() {
    local build=$target/debug
    # Results of tests, and executables whose source may be gone. Cargo restores the others from hard links.
    rm -rf "$target"/{ci,doc,tmp}
    # Cargo creates this one only when it compiles a test.
    mkdir "$target/tmp"
    [[ ! -d $build ]] || find "$build" -maxdepth 1 -type f ! -name '.*' -delete
    [[ ! -d $build/examples ]] || find "$build/examples" -maxdepth 1 -type f ! -name '*-????????????????*' -delete

    # Cargo does not notice a change to its wrapper. If the clock has been set back, it would not notice any change.
    if ! cmp -s "$sources/.ci/rustc" "$cache/wrapper" ||
        [[ -n $(find "$target"/*/.fingerprint/dml* -newer "$cache/opened" -print -quit 2>/dev/null) ]]; then
        rm -rf "$target"/*/.fingerprint/dml*
        cp "$sources/.ci/rustc" "$cache/wrapper"
    fi
}
