# shellcheck shell=sh disable=SC2034,SC2154 # ./test sets $root, $target and $scratch
# Builds the Rust test binaries, and runs each as a job of ./test. The main, the other and the extended tests of a
# binary are selected by the same filters, so together they are all of its tests.

# The crates that check the product from outside. ./test does not build them.
supporting_crates='surehook-drill surehook-model-checks'
# The test binaries that take longest. They start first.
longest_binaries='product web outbox app capture store'

# build_tests [CARGO_OPTION]...: builds the tests, and writes a line "NAME DIRECTORY PROGRAM" for each test binary.
build_tests() {
    workspace test --no-run --tests --message-format json-render-diagnostics "$@" >"$scratch/artifacts"
    sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml".*"test":true},.*"executable":"\([^"]*/\([^/"]*\)-[0-9a-f]*\)".*|\3\t\1\t\2|p' \
        "$scratch/artifacts" >"$scratch/binaries"
    [ -s "$scratch/binaries" ]
}

# filters_of FILE: prints the filters in a list.
filters_of() {
    grep -v -e '^#' -e '^$' "$root/scripts/$1"
}

# run_binary NAME [ARGUMENT]...: runs a test binary in its crate's directory, as cargo would.
run_binary() (
    line=$(grep "^$1	" "$scratch/binaries")
    shift
    cd "$(echo "$line" | cut -f 2)" || exit 1
    # The variable lets the binary print each test's time.
    RUSTC_BOOTSTRAP=1 "$(echo "$line" | cut -f 3)" -Z unstable-options --report-time "$@"
)

# crate_of NAME: prints the crate of a test binary.
crate_of() {
    grep "^$1	" "$scratch/binaries" | cut -f 2 | sed 's|.*/||'
}

# skips_of FILE: prints the options that skip the tests in a list.
skips_of() {
    filters_of "$1" | sed 's/^/--skip=/'
}

# part_of NAME main|other|extended [ARGUMENT]...: runs or lists that part of a binary's tests.
part_of() {
    binary=$1 part=$2
    shift 2
    case $(crate_of "$binary"):$binary:$part in
    # The models mirror the product's protocols, so no change of the product can fail them.
    surehook-drill:*:other | surehook-model-checks:*:extended) selected= ;;
    surehook-drill:* | surehook-model-checks:*) return 0 ;;
    *:product:main) selected=$(filters_of main-tests.txt) ;;
    *:product:other) selected=$(skips_of main-tests.txt && skips_of extended-tests.txt) ;;
    *:product:extended) selected=$(skips_of main-tests.txt && filters_of extended-tests.txt) ;;
    *:main) selected=$(skips_of other-tests.txt) ;;
    *:other) selected=$(filters_of other-tests.txt) ;;
    *:extended) return 0 ;;
    esac
    # shellcheck disable=SC2086 # one filter per word
    run_binary "$binary" "$@" $selected
}

# jobs_of main|other|extended: prints a job for each binary that has tests in that part, the longest first.
jobs_of() {
    { echo "$longest_binaries" | tr ' ' '\n' && cut -f 1 "$scratch/binaries"; } | awk '!seen[$0]++' | while read -r name; do
        if part_of "$name" "$1" --list | grep ': test$' >/dev/null; then
            echo "$1-tests:$name"
        fi
    done
}

# A filter that matches nothing would silently move its tests to the other part.
check_filters() {
    cut -f 1 "$scratch/binaries" | while read -r name; do run_binary "$name" --list; done >"$scratch/test-names"
    for filter in $(filters_of main-tests.txt) $(filters_of other-tests.txt) $(filters_of extended-tests.txt); do
        grep -qF -e "$filter" "$scratch/test-names" || { echo "no test matches $filter" && return 1; }
    done
}
