#!/bin/sh
# Enforces surehook's protected branches. This file is overwritten: put your own checks in pre-receive.local.
set -euf
patterns=$(git config --default '' surehook.protectedBranches)
updates=$(cat)

is_protected() {
    for pattern in $patterns; do
        # shellcheck disable=SC2254 # The pattern is meant to match as a glob.
        case $1 in refs/heads/$pattern) return 0 ;; esac
    done
    return 1
}

is_null() {
    case $1 in *[!0]*) return 1 ;; esac
}

reject() {
    printf 'surehook: branch %s is protected and cannot be %s; nothing was pushed\n' "${1#refs/heads/}" "$2" >&2
    exit 1
}

# Git verifies the old value when it updates the ref. Replace refs are ignored, because they can fake an ancestor.
printf '%s\n' "$updates" | while read -r old new ref; do
    is_protected "$ref" || continue
    if is_null "$new"; then
        reject "$ref" deleted
    elif ! is_null "$old" && ! git --no-replace-objects merge-base --is-ancestor "$old" "$new"; then
        reject "$ref" force-pushed
    fi
done || exit 1

if [ -x "$0.local" ]; then
    printf '%s\n' "$updates" | "$0.local"
fi
