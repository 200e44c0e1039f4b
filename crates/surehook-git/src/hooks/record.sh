#!/bin/sh
# Installed by surehook to record the pusher of each ref update.
# `surehook repo unwatch` or `surehook repo detach` removes it. It needs no running server and never fails a push.
command exec >/dev/null 2>&1
git_dir=${GIT_DIR:-.} size=SIZE

record() (
    # The directory's permissions restrict access. The server must be able to read every user's records.
    umask 022
    exec >>"$git_dir/surehook-pushes/$PPID"
    # Most transactions have one line, which needs no other process.
    read -r updates
    if read -r second; then
        updates=$(printf '%s\n' "$updates" "$second" && cat)
    fi
    if [ "$1" = committed ]; then
        printf '\000committed=%s' "$updates"
        exit
    fi
    set -- "stage=$1" \
        "pusher=${GITEA_PUSHER_NAME:-${GL_USER:-$REMOTE_USER}}" "email=$GITEA_PUSHER_EMAIL" \
        "url=$GITEA_ROOT_URL" "path=$GITEA_REPO_USER_NAME/$GITEA_REPO_NAME" "id=$GITEA_REPO_ID" \
        "time=$(date +%s%N)" "pid=$$"
    case $1:$parent in
    stage=prepared:*receive-pack*) set -- "$@" push=1 ;;
    esac
    # Gitea and Forgejo run every git command with these, but name no user when their API creates a tag.
    [ "$GIT_NO_REPLACE_OBJECTS:$GIT_TERMINAL_PROMPT" != 1:0 ] || set -- "$@" forge=1
    index=0
    while [ "$index" -lt "${GIT_PUSH_OPTION_COUNT:-0}" ] && [ "$index" -le 100 ]; do
        eval "set -- \"\$@\" \"option=\$GIT_PUSH_OPTION_$index\""
        index=$((index + 1))
    done
    printf '\000%s' "$@" "updates=$updates"
)

# Whether only this hook and its callers are working in the repository.
is_idle() {
    pid=$$ callers=
    while read -r _ _ _ caller _ <"/proc/$pid/stat"; do
        callers="$callers /proc/$pid " pid=$caller
    done
    for process in /proc/[0-9]*; do
        # shellcheck disable=SC3013
        case $callers in
        *" $process "*) ;;
        *) [ ! "$process/cwd" -ef "$git_dir" ] || return ;;
        esac
    done
}

# Git lists the refs that it packs, and then starts this hook twice for each. If they are many, the hook moves aside
# until Git exits. It stays if it was edited, or if another process may be about to start it.
pause() {
    read -r _ && read -r _ && [ "$(wc -l)" -ge 98 ] && [ "$(wc -c <"$0")" -eq "$size" ] || return
    paused=${0%/*}/.surehook-paused
    is_idle && mv "$0" "$paused" || return
    {
        while [ -e "/proc/$PPID/cwd" ] && { sleep 0.02 || sleep 1; }; do :; done
        if [ -e "$0" ]; then rm "$paused"; else mv "$paused" "$0"; fi
    } &
}

# `read` drops the NULs between the arguments.
read -r parent <"/proc/$PPID/cmdline"
case $1:$parent in
# Git reports packing a ref as a creation and a deletion.
prepared:*pack-refs--* | prepared:*pack-refs | prepared:*refsoptimize*) pause ;;
committed:*pack-refs--* | committed:*pack-refs | committed:*refsoptimize*) ;;
prepared:* | committed:*) record "$1" ;;
:*)
    case $0 in
    # Forgejo runs no reference-transaction hook. In a namespace, post-receive gets other names than the refs have.
    */post-receive.d/*)
        [ -n "$GIT_NAMESPACE" ] ||
            grep -q surehook-pushes "$(git rev-parse --git-path hooks/reference-transaction)" || record committed
        ;;
    *) record received ;;
    esac
    ;;
esac
exit 0
