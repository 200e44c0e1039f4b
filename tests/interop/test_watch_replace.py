"""Watched directories that are replaced, by another repository or by a symbolic link."""

import shutil
from contextlib import nullcontext

import pytest
from harness import watch
from harness.processes import wait_for
from harness.web import recorder
from test_watch import copy_repository, create, move, push

pytestmark = pytest.mark.watch


@pytest.fixture(scope="module")
def watcher(tmp_path_factory):
    with watch.start(tmp_path_factory.mktemp("watcher") / "log") as running:
        yield running


@pytest.fixture
def root(watcher, tmp_path):
    (tmp_path / "git").mkdir()
    yield tmp_path / "git"
    for watched in watcher.surehook("repo", "watches"):
        watcher.surehook("repo", "unwatch", watched["path"], "--force")


@pytest.mark.parametrize("group", ["live", "stopped"])
def test_endpoints_pass_to_a_replacement_and_follow_a_rename(watcher, root, group):
    names = ("deleted", "owner/app", "trashed", "promoted", "renamed", "left", "right")
    clones = {name: create(root, name) for name in (*names, "next")}
    watcher.surehook("repo", "watch", root, f"--prefix={group}")
    with recorder() as (url, requests):
        for name in names:
            target = [f"--repo={group}/{name}", f"--url={url}{name}", "--allow-private"]
            watcher.surehook("endpoint", "add", f"{group}-{name.replace('/', '-')}", *target)

        with watcher.killed() if group == "stopped" else nullcontext():
            for path in ("deleted.git", "owner", "promoted.git"):
                shutil.rmtree(root / path)
            for source, target in (("trashed", "Trash/1"), ("renamed", "new.git"), ("left", "swap.git")):
                move(root / f"{source}.git", root / target)
            if group == "live":
                remaining = {f"live/{name}" for name in ("Trash/1", "new", "swap", "right", "next")}
                wait_for("the changes", lambda: watcher.repositories().keys() == remaining)
            for source, target in (("right", "left"), ("swap", "right"), ("next", "promoted")):
                move(root / f"{source}.git", root / f"{target}.git")
            sources = {name: name for name in ("deleted", "owner/app", "trashed")}
            pushes = {name: push(create(root, name)) for name in (*sources, "renamed")}
            for old, new in (("next", "promoted"), ("renamed", "new"), ("left", "right"), ("right", "left")):
                pushes[new] = push(clones[old], root / f"{new}.git")
        for name, update in pushes.items():
            watcher.expect(f"{group}/{name}", update)

        sources |= {"promoted": "promoted", "renamed": "new", "left": "right", "right": "left"}
        scopes = {endpoint["name"]: endpoint["repository"] for endpoint in watcher.surehook("endpoint", "list")}
        assert {name: scopes[f"{group}-{name.replace('/', '-')}"] for name in names} == {
            name: f"{group}/{source}" for name, source in sources.items()
        }
        assert watcher.repositories()[f"{group}/deleted"]["last_sequence"] == 1
        wait_for("each endpoint", lambda: len({request.path for request in requests}) == len(names))
        received = {(r.path, r.payload["repository"]["name"], r.payload["after"]) for r in requests}
        assert received == {(f"/{name}", f"{group}/{source}", pushes[source].after) for name, source in sources.items()}
    for name in names:
        watcher.surehook("endpoint", "remove", f"{group}-{name.replace('/', '-')}")


@pytest.mark.parametrize(
    ("replaced", "how"), [("", "moved"), ("", "copied"), ("team", "moved"), ("team/app.git", "moved")]
)
@pytest.mark.slow
def test_a_directory_that_becomes_a_link_stays_watched(watcher, root, replaced, how):
    group = f"{how}{len(replaced)}"
    clone, name = create(root, "team/app"), f"{group}/team/app"
    watch_id = watcher.surehook("repo", "watch", root, f"--prefix={group}")["watch_id"]
    [first] = watcher.expect(name, push(clone))
    # The webhook can precede the capture's last write, whose temporary file would move along.
    wait_for("the end of the capture", lambda: first["event_id"] in watcher.log.read_text())
    old, new = root / replaced, root.parent / "disk"
    if how == "copied":
        copy_repository(old, new)
        move(old, root.parent / "outdated")
    else:
        move(old, new)
        if replaced:
            wait_for("the removal", lambda: name not in watcher.repositories())
    old.symlink_to(new)
    [second] = watcher.expect(name, push(clone))
    assert second["repository"]["id"] == first["repository"]["id"]
    watcher.expect(f"{group}/team/later", push(create(root, "team/later")))

    again = watcher.surehook("repo", "watch", root)
    assert (again["watch_id"], again["repositories"], again["skipped"]) == (watch_id, 2, [])
    assert watcher.problems() == ""
    assert watcher.surehook("repo", "unwatch", root)["repositories"] == 2
    assert list(new.rglob("*surehook*")) == []
