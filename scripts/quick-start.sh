#!/bin/sh
# Runs the README's quick start as one pasted block, with a temporary home and data directory and on free ports.
# Fails if a command fails, or if anything prints a warning or an error.
set -eu
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd -P)
. "$root/scripts/prepare.sh"

prepare
cd "$root"
[ -n "${SUREHOOK_BINARY:-}" ] || cargo build --locked --package surehook
PATH="$(dirname "${SUREHOOK_BINARY:-$(target_dir)/debug/surehook}"):$PATH"
# Not in a private directory: root runs PostgreSQL under another account.
scratch=$(mktemp -d /var/tmp/surehook-quick-start.XXXXXX)
chmod 755 "$scratch"
output=$scratch/output

trap 'cat "$output" >&2; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

# Below the ephemeral range, so that no other test's socket gets one before its server starts.
ports=$(python3 -c '
import contextlib, itertools, random, socket
def unused():
    for port in random.sample(range(10000, 20000), 100):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            yield port
print(*itertools.islice(unused(), 2))')

# The trap stops the services, also after a failure or the timeout.
{
    echo "trap 'kill \$(jobs -p) 2>/dev/null || true; wait' EXIT"
    awk '
        /^## / { in_section = ($0 == "## Quick start") }
        in_section && /^```/ { in_block = !in_block; next }
        in_section && in_block
    ' "$root/README.md" | sed "s/:8080/:${ports% *}/g; s/:9000/:${ports#* }/g"
    # An endpoint that the reader adds later in this shell must not inherit the secret.
    echo "if printenv SUREHOOK_SECRET >/dev/null; then echo 'error: the block exports SUREHOOK_SECRET'; fi"
    # The build can start before the server has recorded the receiver's response.
    echo "until surehook delivery list | grep published; do sleep 1; done"
} >"$scratch/block"

export HOME="$scratch" SUREHOOK_CONFIG=/dev/null SUREHOOK_DATA="$scratch/data" GIT_TERMINAL_PROMPT=0 NO_COLOR=1
unset XDG_CONFIG_HOME SUREHOOK_DATABASE_URL SUREHOOK_SCHEMA SUREHOOK_POOLER SUREHOOK_SECRET
git init --quiet --initial-branch=main "$scratch/project"
cd "$scratch/project"
git -c user.name=Test -c user.email=test@example.com commit --quiet --allow-empty --message 'Initial commit'

timeout --foreground 300 bash -eu "$scratch/block" >"$output" 2>&1 </dev/null
if grep -Eq 'Z +(WARN|ERROR) |([Ww]arning|[Ee]rror):' "$output"; then
    say "the quick start printed a warning or an error"
    exit 1
fi
if ! grep -Eq ' (pending|published) +hello ' "$output" || ! grep -qx "building $(git rev-parse HEAD)" "$output"; then
    say "the quick start did not show the build's output and the delivery"
    exit 1
fi
