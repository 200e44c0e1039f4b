"""Only what was pushed is sent, and in the order of the pushes."""

import itertools
import os
import shutil
import time
from dataclasses import replace

import pytest
from harness import watch
from harness.history import ZERO, Push
from harness.limits import covers
from harness.processes import environment, run, wait_for
from test_watch import create, git, push, stderr_of

pytestmark = pytest.mark.watch

# Much of the history of a project, oldest first.
VERSIONS = [f"refs/tags/v1.{number}" for number in range(15)]
SCRIPT_CLOCK_NS = itertools.count(time.time_ns(), 1_000_000)


@pytest.fixture(scope="module")
def watcher(tmp_path_factory):
    with watch.start(tmp_path_factory.mktemp("watcher") / "log", "[alerts]\nevery_s = 1\n") as running:
        yield running


@pytest.fixture
def root(watcher, tmp_path):
    directory = tmp_path / "root"
    directory.mkdir()
    yield directory
    watcher.surehook("repo", "unwatch", directory, "--force")


def tag(clone, ref):
    clone.commit(ref)
    clone.git("update-ref", ref, "HEAD")
    return clone.push("tag", ref)


def project(root, name, versions):
    """Creates a repository with tags and a newer main branch. Returns its clone, and the creation of each ref."""
    clone = create(root, name)
    git(root / f"{name}.git", "config", "core.logAllRefUpdates", "true")
    return clone, [*(tag(clone, ref) for ref in versions), push(clone)]


def migrate(source, target):
    git(source, "clone", "--mirror", ".", target)
    git(target, "remote", "rm", "origin")


def convert(bare, source, refs):
    """Creates each ref with its own command, as conversion scripts do. Returns their commit."""
    git(bare, "fetch", "--no-tags", source.directory, "main")
    commit = source.git("rev-parse", "main")
    # The hook gets its times from this, so that the commands are close together however slowly they run.
    date = source.directory.parent / "bin" / "date"
    date.parent.mkdir(exist_ok=True)
    date.write_text('#!/bin/sh\necho "$NOW_NS"\n')
    date.chmod(0o755)
    for ref in refs:
        env = environment(PATH=f"{date.parent}:{os.environ['PATH']}", NOW_NS=str(next(SCRIPT_CLOCK_NS)))
        run(["git", "-C", bare, "update-ref", ref, commit], env=env)
    return commit


def held(watcher):
    alerts = watcher.surehook("alert", "list")
    return sorted(alert["details"].split()[4] for alert in alerts if alert["kind"] == "refs_held")


def test_old_history_is_held_and_pushes_are_not(watcher, root):
    source = root.parent / "source.git"
    watcher.surehook("repo", "watch", root, "--exclude=excluded")
    clone, history = project(root, "../source", VERSIONS)
    project(root, "../small", VERSIONS[:1])
    shutil.copytree(source, root / "excluded.git")
    git(root / "excluded.git", "gc", "--quiet")
    migrate(source, root / "migrated.git")
    create(root, "fetched")
    watcher.discovered("fetched")
    with watcher.killed():
        git(root / "fetched.git", "fetch", source, "refs/*:refs/*")
        git(root, "clone", "--bare", source, "fork.git")
        git(root / "fork.git", "gc", "--quiet")
        migrate(root.parent / "small.git", root / "small.git")
        (root.parent / "small.git").rename(root / "moved.git")
        migrate(source, root / "busy.git")
        early = push(clone, root / "busy.git")
        _, first = project(root, "new", VERSIONS[8:11])
    watcher.expect("busy", early)
    watcher.expect_in_order("new", *first)
    watcher.surehook("repo", "watch", root, "--exclude=")
    names = ["busy", "fetched", "fork", "migrated", "moved", "small"]
    wait_for("an alert for each", lambda: held(watcher) == names)
    sequences = {name: repository["last_sequence"] for name, repository in watcher.repositories().items()}
    assert sequences == dict.fromkeys([*names, "excluded"], 0) | {"busy": 1, "new": 4}

    clone.git("push", root / "migrated.git", "main")
    watcher.expect("migrated", early)
    assert watcher.surehook("repo", "confirm", "migrated", "--skip")["skipped_refs"] == len(VERSIONS)
    assert watcher.surehook("repo", "confirm", "fetched", "--send")["events"] == len(history)
    watcher.expect_in_order("fetched", *history)
    wait_for("their alerts to resolve", lambda: held(watcher) == ["busy", "fork", "moved", "small"])
    watcher.expect("migrated", push(clone, root / "migrated.git"))
    assert "nothing to confirm" in stderr_of(watcher, "repo", "confirm", "migrated")


def test_a_script_is_held_across_captures_and_a_push_is_not(watcher, root):
    source, _ = project(root, "../source", [])
    watcher.surehook("repo", "watch", root)
    create(root, "converted")
    watcher.discovered("converted")
    bare = root / "converted.git"
    commit = convert(bare, source, VERSIONS[:1])
    watcher.expect("converted", Push("first", VERSIONS[0], ZERO, commit, None))
    with watcher.killed():
        convert(bare, source, VERSIONS[1:12])
        source.refs.clear()
        pushed = push(source, bare)
    watcher.expect("converted", pushed)
    # On its own, this one would be sent.
    convert(bare, source, VERSIONS[12:13])
    watcher.expect("converted", push(source))
    assert watcher.surehook("repo", "confirm", "converted", "--skip")["skipped_refs"] == 12


@covers("Hook records of a repository")
def test_updates_come_from_the_refs_once_the_records_are_full(watcher, root, limit):
    clone, bare = create(root, "full"), root / "full.git"
    watcher.surehook("repo", "watch", root)
    watcher.expect("full", push(clone))
    with watcher.killed():
        # Each zero byte would be a field, and an unoptimized binary needs minutes to parse that many.
        (bare / "surehook-pushes" / "1").write_bytes(b"x" * limit)
        # Only the records could show this tag.
        clone.git("push", "origin", "main:refs/tags/brief")
        clone.git("push", "origin", ":refs/tags/brief")
        update = push(clone)
    watcher.expect("full", update)


def test_records_supply_the_updates_and_order_of_an_outage(watcher, root):
    clone, bare = create(root, "outage"), root / "outage.git"
    watcher.surehook("repo", "watch", root)
    base = push(clone)
    watcher.expect("outage", base)
    with watcher.killed():
        # Neither names nor commit times give this order.
        updates = [push(clone), tag(clone, "refs/tags/b"), tag(clone, "refs/heads/topic")]
        clone.git("tag", "a", base.after)
        updates += [clone.push("tag", "refs/tags/a"), tag(clone, "refs/tags/b"), push(clone)]
        git(bare, "gc", "--quiet")
        git(bare, "branch", "--delete", "--force", "topic")
        updates.append(replace(updates[2], before=updates[2].after, after=ZERO))
        # One hook rejects a push before Git locks the ref, and the other after surehook has recorded that.
        for name, script in (("update", "exit 1"), ("reference-transaction", '"$0.saved" "$@"; [ $1 != prepared ]')):
            hook = bare / "hooks" / name
            saved = hook.exists() and hook.rename(f"{hook}.saved")
            hook.write_text(f"#!/bin/sh\n{script}\n")
            hook.chmod(0o755)
            with pytest.raises(AssertionError, match="hook"):
                clone.git("push", "origin", "main:rejected")
            saved.replace(hook) if saved else hook.unlink()
        clone.git("push", "origin", "main:refs/tags/v2.10", "main^:refs/tags/v2.9")
        for name, commit in (("v2.9", "main^"), ("v2.10", "main")):
            updates.append(Push(name, f"refs/tags/{name}", ZERO, clone.git("rev-parse", commit), None))
    events = watcher.expect_in_order("outage", *updates)
    assert (events[2]["pusher"], len(events[2]["commits"])) == ({"name": "ada"}, 1)
    assert not any(event["reconstructed"] for event in events)
    # The records still exist, and must not be sent again.
    watcher.expect("outage", push(clone))


def test_the_order_holds_without_records(watcher, root, tmp_path):
    watcher.surehook("repo", "watch", root)
    clones = {name: create(root, f"../{name}") for name in ("imported", "followed", "hosted")}
    firsts = {name: push(clone) for name, clone in clones.items()}
    watcher.surehook("repo", "import", tmp_path / "imported.git")
    watcher.surehook("repo", "follow", (tmp_path / "followed.git").as_uri(), "--name=followed", "--interval=1d")
    hosted = watcher.data / "repositories" / watcher.surehook("repo", "create", "hosted")["path"]
    clones["hosted"].git("remote", "set-url", "origin", hosted)
    with watcher.killed():
        clones["hosted"].refs.clear()
        updates = {name: [*(tag(clone, ref) for ref in VERSIONS[9:11]), push(clone)] for name, clone in clones.items()}
        for name in ("imported", "hosted"):
            clones[name].git("tag", "backport", firsts[name].after)
            updates[name].append(clones[name].push("tag", "refs/tags/backport"))
    watcher.surehook("repo", "fetch", "followed")
    for name, expected in updates.items():
        watcher.expect_in_order(name, *expected)
    watcher.surehook("repo", "detach", "imported")


def test_annotated_tags_of_one_fetch_follow_the_time_of_tagging(watcher, root, tmp_path):
    watcher.surehook("repo", "watch", root)
    clone = create(root, "../releases")
    old = push(clone)
    watcher.surehook("repo", "follow", (tmp_path / "releases.git").as_uri(), "--name=releases", "--interval=1d")
    updates = [push(clone)]
    # The first tagger's clock is behind. The last three tags have the same time.
    for name, commit, seconds in (
        ("behind", "main", -3600),
        ("release-b", "main", 3601),
        ("release-a", "main", 1),
        ("v1.9.1", old.after, 1),
        ("v3", old.after, 1),
        ("v2.9", "main", 0),
        ("v2.10", "main", 0),
    ):
        clone.time += seconds
        clone.git("tag", "--message=Release", name, commit)
        updates.append(clone.push("tag", f"refs/tags/{name}"))
    watcher.surehook("repo", "fetch", "releases")
    watcher.expect_in_order("releases", *updates)


def test_a_branch_that_is_created_again_with_an_identical_reflog_gets_every_event(watcher, root):
    clone, ref = create(root, "identical"), "refs/heads/topic"
    # The reflog then has the clone's clock, which stands still, as if all pushes happened within a second.
    clone.git("config", "--unset", "remote.origin.receivepack")
    watcher.surehook("repo", "watch", root)
    first, second = watcher.expect_in_order("identical", push(clone), push(clone))

    def set_to(event):
        clone.git("update-ref", ref, event["after"])
        return clone.push("update", ref)

    watcher.expect("identical", set_to(first))
    for later in ([], [second]):
        with watcher.killed():
            updates = [clone.push("delete", ref, delete=True), *map(set_to, [first, *later])]
        watcher.expect_in_order("identical", *updates)
    watcher.expect("identical", push(clone))
