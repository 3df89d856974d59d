# Sourced by .ci/run: the check before a commit. It runs those steps of the gate that the changed files concern.
QUICK=(
    "compiler format"
    "build"
    "changed-tests, pages changed-files"
)

# Prints the files that differ from the last commit, or else those of that commit.
changed_files() {
    local files
    files=$(git diff --name-only --no-renames HEAD && git ls-files --others --exclude-standard)
    [[ -n $files ]] || files=$(git show --format= --name-only --no-renames --first-parent HEAD)
    echo "$files"
}

# Prints a pattern for the test binaries that a file concerns, each as PACKAGE/BINARY.
tests_of() {
    local directory package
    directory=$(dirname "$1")
    until [[ -f $directory/Cargo.toml ]]; do directory=$(dirname "$directory"); done
    if [[ $directory != . ]]; then
        package=$(sed -n '/^name = /{s/.*"\(.*\)"/\1/p;q}' "$directory/Cargo.toml")
        # The second form is that of the tests in dml-core/unit-tests.
        printf '%s\n' "$package/.*" ".*/${package//-/_}"
    fi
    # The network crates and the programs are mostly tested from outside.
    case $1 in
    dml-net/* | tests/it/*) echo dml/it ;;
    src/* | bins/*) echo 'dml/(dml|programs)' ;;
    tests/support/* | Cargo.*) echo 'dml/.*' ;;
    esac
}

gate_changed-tests() {
    local file
    DML_TESTS=$(while read -r file; do tests_of "$file"; done <<<"$changed" | sort -u | paste -sd '|')
    export DML_TESTS
    echo "test binaries: ${DML_TESTS:-none}"
    [[ -z $DML_TESTS ]] || test_workspace changed-tests --tests
}

# The generated pages, the snapshots of the help, and the checks that read the sources.
gate_pages() {
    run_tests --test programs -- docs:: help:: reference::
    run_tests --test it -- docs:: import_cycles:: reference::
}

gate_changed-files() {
    if grep -q '^\.ci/' <<<"$changed"; then gate_runner; fi
    if grep -q '\.py$' <<<"$changed"; then gate_python-lint; fi
    if grep -q '\.md$' <<<"$changed"; then gate_book; fi
}
