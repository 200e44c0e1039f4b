#!/bin/sh
# Runs the four code blocks of the README's quick start, with a temporary home and data directory and on free ports.
# In place of the reader, it waits between the blocks and pastes the token at git's prompt.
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

clean_up() {
    jobs -p >"$scratch/jobs"
    xargs -r kill <"$scratch/jobs" || true
    wait
    cat "$output" >&2
    rm -rf "$scratch"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

ports=$(python3 -c '
import socket
servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
print(*(server.getsockname()[1] for server in servers))')

# run_block N: runs the Nth code block of the section in this shell.
run_block() {
    eval "$(awk -v wanted="$1" '
        /^## / { in_section = ($0 == "## Quick start") }
        in_section && /^```/ { fences++; next }
        in_section && fences == 2 * wanted - 1
    ' "$root/README.md" | sed "s/:8080/:${ports% *}/; s/:9000/:${ports#* }/")" >>"$output"
}

# await PATTERN COMMAND...: waits until the command's output matches.
await() {
    pattern=$1
    shift
    deadline=$(($(date +%s) + 120))
    until "$@" | grep -e "$pattern" >/dev/null; do
        if [ "$(date +%s)" -gt "$deadline" ]; then
            say "timed out waiting for '$pattern' from: $*"
            exit 1
        fi
        sleep 0.2
    done
}

export HOME="$scratch" SUREHOOK_CONFIG=/dev/null SUREHOOK_DATA="$scratch/data" GIT_ASKPASS="$scratch/paste-token"
unset XDG_CONFIG_HOME SUREHOOK_DATABASE_URL SUREHOOK_SCHEMA SUREHOOK_POOLER
printf '#!/bin/sh\ngrep -Eom1 "sh_[A-Za-z0-9_-]{43}" "%s"\n' "$output" >"$GIT_ASKPASS"
chmod +x "$GIT_ASKPASS"
git init --quiet --initial-branch=main "$scratch/project"
cd "$scratch/project"
git -c user.name=Test -c user.email=test@example.com commit --quiet --allow-empty --message 'Initial commit'

run_block 1
await 'surehook serves on' cat "$output"
run_block 2
await 'surehook receives on' cat "$output"
run_block 3
await '"state": *"finished"' surehook receive list --json
await delivery_id surehook delivery list --state published --json
run_block 4
if ! grep -q published "$output" || ! grep -qx "building $(git rev-parse HEAD)" "$output"; then
    say "the last block did not show the delivery and the build's output"
    exit 1
fi
