"""The hooks that a watch installs: where they go, what they cost, and their upgrade."""

import fcntl
import os
import shutil
import subprocess
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from harness import forgejo, watch
from harness.processes import environment, run, wait_for
from test_watch import create, git, push

pytestmark = pytest.mark.watch


@pytest.fixture(scope="module")
def watcher(tmp_path_factory):
    with watch.start(tmp_path_factory.mktemp("watcher") / "log") as running:
        yield running


@pytest.fixture
def root(tmp_path):
    (tmp_path / "git").mkdir()
    return tmp_path / "git"


@contextmanager
def without_discovery(root):
    """Holds the watch's lock, so that no periodic pass repairs a hook. Captures continue."""
    directory = os.open(root, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        yield
    finally:
        os.close(directory)


def test_pushes_are_recorded_under_the_hooks_path_of_forgejo(watcher, root):
    watched, imported = create(root, "forgejo"), create(root, "../single")
    shutil.rmtree(root / "forgejo.git/hooks")
    (root.parent / "single.git/hooks/post-receive.d").mkdir()
    watcher.surehook("repo", "watch", root)
    watcher.surehook("repo", "import", root.parent / "single.git")
    hooks = forgejo.hooks_path(root.parent / "hooks")
    for name, clone in (("forgejo", watched), ("single", imported)):
        receive = f"git -c core.hooksPath={hooks} -c receive.advertisePushOptions receive-pack"
        clone.git("config", "remote.origin.receivepack", f"env -u GIT_COMMITTER_DATE GITEA_PUSHER_NAME=ada {receive}")
        clone.git("config", "push.pushOption", "ci.skip")
        [event] = watcher.expect(name, push(clone))
        assert (event["pusher"], event["push_options"]) == ({"name": "ada"}, ["ci.skip"])

    # Records prove a branch that no longer exists, and that a mass deletion was deliberate.
    watched.git("branch", "topic")
    with watcher.killed():
        updates = [watched.push("push", "refs/heads/topic", delete=delete) for delete in (False, True)]
    watcher.expect("forgejo", *updates)
    tags = [replace(updates[0], ref=f"refs/tags/{number}") for number in range(25)]
    watched.git("push", "origin", *(f"main:{tag.ref}" for tag in tags))
    watcher.expect("forgejo", *tags)
    # A capture can see the deletions before post-receive has recorded them.
    post_receive = hooks / "post-receive"
    post_receive.write_text(post_receive.read_text().replace("\n", "\nsleep 2\n", 1))
    watched.git("push", "origin", *(f":{tag.ref}" for tag in tags))
    watcher.expect("forgejo", *(replace(tag, before=tag.after, after=tag.before) for tag in tags))

    # The directory that surehook made is no reason to assume that a later hook runs it.
    (root / "forgejo.git/hooks/pre-receive").write_text("#!/bin/sh\n")
    assert "pre-receive hook is missing" in watcher.problems()
    (root / "forgejo.git/hooks/pre-receive").unlink()
    watcher.surehook("repo", "unwatch", root)
    assert not (root / "forgejo.git/hooks").exists()


@pytest.mark.slow
def test_packing_many_refs_starts_the_hook_once(watcher, root):
    clone, bare = create(root, "packed"), root / "packed.git"
    commit = push(clone).after
    hook = bare / "hooks/reference-transaction"

    def add_tags(prefix, count):
        for number in range(count):
            (bare / f"refs/tags/{prefix}{number}").write_text(f"{commit}\n")

    def hook_runs(name):
        trace = root.parent / name
        run(["git", "-C", bare, "pack-refs", "--all"], env=environment(GIT_TRACE=str(trace)))
        return sum("run_command:" in line and hook.name in line for line in trace.read_text().splitlines())

    add_tags("v", 1000)
    watcher.surehook("repo", "watch", root)
    script = hook.read_text()
    with without_discovery(root):
        assert hook_runs("idle") == 1
        wait_for("the hook's return", lambda: hook.exists() and not list(hook.parent.glob(".surehook-*")))
    assert (hook.read_text(), list((bare / "surehook-pushes").iterdir())) == (script, [])
    assert watcher.expect("packed", push(clone))[0]["pusher"] == {"name": "ada"}
    watcher.surehook("repo", "unwatch", root)

    # The hook stays for an update that may be about to run it, and if it has an administrator's check.
    hook.write_text(script)
    hook.chmod(0o755)
    add_tags("busy", 100)
    with subprocess.Popen(["git", "update-ref", "--stdin"], cwd=bare, stdin=subprocess.PIPE):
        assert hook_runs("busy") > 200
    hook.write_text(script.replace("exit 0", "exit 0 # policy"))
    add_tags("edited", 100)
    assert hook_runs("edited") > 200


def test_the_hooks_of_an_earlier_release_are_upgraded(watcher, root):
    earlier = Path(__file__).with_name("record-0.2.0.sh").read_text()
    create(root, "upgraded")
    single = root.parent / "upgraded-import.git"
    git(root, "init", "--bare", single)
    (single / "hooks/post-receive.d").mkdir()
    watcher.surehook("repo", "watch", root)
    watcher.surehook("repo", "import", single)
    hooks = [bare / "hooks/reference-transaction" for bare in (root / "upgraded.git", single)]
    current = hooks[0].read_text()
    assert current != earlier
    with watcher.killed():
        for hook in hooks:
            hook.write_text(earlier)
    wait_for("the upgrade", lambda: all(hook.read_text() == current for hook in hooks))
    watcher.surehook("repo", "unwatch", root)
