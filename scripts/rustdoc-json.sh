#!/bin/sh
# rustdoc-json.sh DIRECTORY: writes rustdoc's JSON for the workspace in the working directory.
#
# JSON output is unstable, so it needs RUSTC_BOOTSTRAP. Cargo runs this script in place of rustdoc, because setting that
# variable for cargo itself would rebuild dependencies. rust-toolchain.toml fixes the version of the format.
set -eu
if [ -z "${RUSTDOC_JSON_DIRECTORY:-}" ]; then
    rm -f "$1"/surehook*.json
    # The unique flag stops cargo from treating the documentation as up to date.
    RUSTDOC_JSON_DIRECTORY=$(realpath -m "$1") RUSTDOC=$(realpath "$0") RUSTDOCFLAGS="-D warnings --cfg run_$$_$(date +%s)" \
        exec cargo doc --locked --quiet --workspace --all-features --no-deps --lib
fi
previous=
for argument; do
    shift
    [ "$previous" != -o ] || argument=$RUSTDOC_JSON_DIRECTORY
    set -- "$@" "$argument"
    previous=$argument
done
# A hidden item is still public, so the check has to see it.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --document-hidden-items
