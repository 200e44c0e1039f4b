"""`repo watch` beside a real Gitea. Prints the delays that it observes, and both senders' counts after an outage."""

import time
from dataclasses import replace

import pytest
from harness import gitea, watch
from harness.history import ZERO, Clone, Push
from harness.processes import free_port, run, wait_for
from harness.surehook import SECRET
from harness.web import recorder

pytestmark = pytest.mark.watch_gitea

PUSHER = {"name": gitea.USER, "email": "team@example.com"}


@pytest.fixture(scope="module")
def forge(tmp_path_factory):
    with gitea.start(tmp_path_factory.mktemp("gitea") / "log") as running:
        yield running


@pytest.fixture(scope="module")
def watcher(forge, tmp_path_factory):
    with watch.start(tmp_path_factory.mktemp("watcher") / "log") as running:
        forge.post("user/repos", {"name": "imported", "auto_init": True})
        running.surehook("repo", "watch", forge.repositories, "--exclude=team/imported")
        yield running


@pytest.fixture
def report(capsys):
    lines = []
    yield lines.append
    with capsys.disabled():
        print("", *lines, sep="\n")


def update(ref, before, after):
    return Push(ref, f"refs/{ref}", before, after, None)


def push(clone):
    clone.commit("Change", "file")
    return clone.push("push")


def git(bare, *args, status=0):
    return run(["git", "--git-dir", bare, *args], status)


def create(forge, watcher, name, directory):
    """Returns the API path of a new repository, a clone, and the commit of its first push."""
    forge.post("user/repos", {"name": name, "default_branch": "main"})
    clone, api = Clone(directory / "clone", forge.remote(name)), f"repos/team/{name}"
    [event] = watcher.expect(f"team/{name.lower()}", push(clone))
    wait_for("Gitea to process the push", lambda: not forge.request("GET", api)["empty"])
    return api, clone, event["after"]


def run_task(forge, name):
    forge.request("POST", f"admin/cron/{name}")


def test_changes_through_git_and_the_api(forge, watcher, tmp_path, report):
    def expect(action, *pushes):
        started = time.monotonic()
        events = watcher.expect("team/app", *pushes)
        report(f"{action}: delivered within {time.monotonic() - started:.1f} s")
        return events[0]

    started = time.monotonic()
    api, clone, first = create(forge, watcher, "App", tmp_path)
    report(f"new repository: created, pushed and delivered within {time.monotonic() - started:.1f} s")
    clone.git("push", "-o", "ci.skip", *clone.remotes, "main:old")
    event = expect("push", update("heads/old", ZERO, first))
    assert (event["pusher"], event["push_options"]) == (PUSHER, ["ci.skip"])

    edit = forge.post(f"{api}/contents/new", {"content": "eA==", "new_branch": "topic/edit"})["commit"]["sha"]
    event = expect("web edit", update("heads/topic/edit", ZERO, edit))
    assert (event["pusher"], event["commits"][0]["added"]) == (PUSHER, ["new"])

    forge.post(f"{api}/pulls", {"head": "topic/edit", "base": "main", "title": "Edit"})
    wait_for("the merge check", lambda: forge.request("GET", f"{api}/pulls/1")["mergeable"])
    forge.post(f"{api}/pulls/1/merge", {"Do": "merge"})
    merge = forge.request("GET", f"{api}/pulls/1")["merge_commit_sha"]
    assert expect("merge", update("heads/main", first, merge))["pusher"] == PUSHER

    forge.request("PATCH", f"{api}/branches/old", {"name": "new"})
    expect("branch rename", update("heads/old", first, ZERO), update("heads/new", ZERO, first))
    run_task(forge, "git_gc_repos")
    forge.request("DELETE", f"{api}/branches/topic/edit")
    expect("branch deletion", update("heads/topic/edit", edit, ZERO))
    forge.post(f"{api}/releases", {"tag_name": "v1", "target_commitish": "main"})
    assert not expect("release", update("tags/v1", ZERO, merge))["reconstructed"]


def test_rename_transfer_resync_and_deletion(forge, watcher, tmp_path):
    api, clone, _ = create(forge, watcher, "Moving", tmp_path)
    original = watcher.discovered("team/moving")
    forge.post("orgs", {"username": "Acme"})
    with recorder() as (url, requests):
        watcher.surehook(
            "endpoint", "add", "ci", "--repo=team/moving", "--format=gitea", "--allow-private", "--url", url
        )
        for name, change in (
            ("team/Renamed", lambda: forge.request("PATCH", api, {"name": "Renamed"})),
            ("Acme/Renamed", lambda: forge.post("repos/team/Renamed/transfer", {"new_owner": "Acme"})),
            ("Acme/Renamed", lambda: run_task(forge, "resync_all_hooks")),
        ):
            change()
            clone.remotes = (forge.remote("Renamed").replace("team/Renamed", name),)
            [event] = watcher.expect(name.lower(), push(clone))
            assert (event["repository"]["id"], event["pusher"]) == (original, PUSHER)
            ours = wait_for("the repository's endpoint", lambda: requests).pop().payload["repository"]
            theirs = forge.request("GET", f"repos/{name}")
            for field in ("id", "name", "full_name", "html_url", "clone_url"):
                assert ours[field] == theirs[field]
            # A push that is still queued at a rename blocks Gitea's queue forever.
            forge.wait_for_push(name, event["after"])
    assert watcher.problems() == ""
    forge.request("DELETE", "repos/Acme/Renamed")
    wait_for("the deletion", lambda: "acme/renamed" not in watcher.repositories())
    assert len(watcher.surehook("event", "list", "--repo=acme/renamed")) == 4
    watcher.surehook("endpoint", "remove", "ci")


def test_an_endpoint_outlives_deleting_and_creating_its_repository(forge, watcher, tmp_path):
    api, _, _ = create(forge, watcher, "again", tmp_path)
    with recorder() as (url, requests):
        watcher.surehook("endpoint", "add", "again", "--repo=team/again", "--allow-private", "--url", url)
        forge.request("DELETE", api)
        (tmp_path / "second").mkdir()
        _, _, first = create(forge, watcher, "again", tmp_path / "second")
        assert watcher.surehook("endpoint", "show", "again")["aggregate_id"] == watcher.discovered("team/again")
        assert wait_for("the repository's endpoint", lambda: requests)[0].payload["after"] == first


def test_a_fork_and_its_pull_request_leave_the_upstream_alone(forge, watcher, tmp_path):
    api, clone, _ = create(forge, watcher, "upstream", tmp_path)
    bare = forge.repositories / "team/upstream.git"
    forge.post("orgs", {"username": "contributors"})
    forge.post(f"{api}/forks", {"organization": "contributors"})
    clone.remotes = (forge.remote("upstream").replace("/team/", "/contributors/"),)
    purged = push(clone)
    [event] = watcher.expect("contributors/upstream", purged)
    assert event["repository"]["id"] != watcher.discovered("team/upstream")

    forge.post(f"{api}/pulls", {"head": "contributors:main", "base": "main", "title": "Change"})
    clone.git("reset", "--hard", "HEAD^")
    replacement = push(clone)
    watcher.expect("contributors/upstream", replacement)
    wait_for("the pull request", lambda: git(bare, "rev-parse", "refs/pull/1/head") == replacement.after)
    assert purged.after in git(bare, "prune", "--dry-run", "--expire=now")
    forge.post(f"{api}/tags", {"tag_name": "v1", "target": "main"})
    watcher.expect("team/upstream", update("tags/v1", ZERO, purged.before))


def test_a_migration_sends_no_history(forge, watcher, tmp_path):
    _, clone, first = create(forge, watcher, "legacy", tmp_path)
    tags = [update(f"tags/v1.{number}", ZERO, first) for number in range(300)]
    clone.git("push", *clone.remotes, *(f"main:{tag.ref}" for tag in tags))
    watcher.expect("team/legacy", *tags)
    source = f"http://127.0.0.1:{forge.port}/team/legacy.git"
    forge.post("repos/migrate", {"clone_addr": source, "repo_name": "migrated", "service": "git"})
    watcher.discovered("team/migrated")
    clone.remotes = (forge.remote("migrated"),)
    assert watcher.expect("team/migrated", push(clone))[0]["sequence"] == 1
    findings = [finding["found"] for finding in watcher.surehook("doctor", status=1)["findings"]]
    assert any("300 refs appeared in team/migrated" in finding for finding in findings), findings
    assert watcher.surehook("repo", "confirm", "team/migrated", "--skip")["skipped_refs"] == len(tags)
    assert watcher.expect("team/migrated", push(clone))[0]["sequence"] == 2
    assert watcher.problems() == ""


def test_many_refs_from_the_api_are_not_held(forge, watcher, tmp_path):
    api, _, first = create(forge, watcher, "scripted", tmp_path)
    created = []
    for number in range(12):
        forge.post(f"{api}/tags", {"tag_name": f"v{number}", "target": "main"})
        forge.post(f"{api}/releases", {"tag_name": f"r{number}", "target_commitish": "main"})
        forge.post(f"{api}/branches", {"new_branch_name": f"b{number}"})
        created += [update(f"{prefix}{number}", ZERO, first) for prefix in ("tags/v", "tags/r", "heads/b")]
    watcher.expect("team/scripted", *created)
    assert watcher.problems() == ""


def test_a_merged_branch_is_sent_after_an_outage(forge, watcher, tmp_path):
    api, clone, first = create(forge, watcher, "merged", tmp_path)
    with watcher.killed():
        clone.git("switch", "--create", "topic")
        clone.commit("Change", "file")
        topic = clone.push("push", "refs/heads/topic")
        forge.post(f"{api}/pulls", {"head": "topic", "base": "main", "title": "Change"})
        wait_for("the merge check", lambda: forge.request("GET", f"{api}/pulls/1")["mergeable"])
        forge.post(f"{api}/pulls/1/merge", {"Do": "merge", "delete_branch_after_merge": True})
        merge = update("heads/main", first, forge.request("GET", f"{api}/pulls/1")["merge_commit_sha"])
    watcher.expect_in_order("team/merged", topic, merge, update("heads/topic", topic.after, ZERO))


def test_a_single_import_survives_a_resync(forge, watcher):
    api, bare = "repos/team/imported", forge.repositories / "team/imported.git"
    assert watcher.surehook("repo", "import", bare)["hook"] != "foreign"
    run_task(forge, "resync_all_hooks")
    assert watcher.problems() == ""
    commit = forge.post(f"{api}/branches", {"new_branch_name": "topic"})["commit"]["id"]
    created = update("heads/topic", ZERO, commit)
    [event] = watcher.expect("imported", created)
    assert (event["pusher"], event["repository"]["web_url"]) == (PUSHER, forge.request("GET", api)["html_url"])
    forge.request("DELETE", f"{api}/branches/topic")
    watcher.expect("imported", replace(created, before=commit, after=ZERO))
    watcher.surehook("repo", "detach", "imported")
    assert list(bare.rglob("*surehook*")) == []


def test_no_push_is_lost_in_an_outage(forge, watcher, tmp_path, report):
    """The receiver is down for pushes 26 to 75. surehook is killed after push 40, and is down until push 60."""
    port = free_port()
    forge.create_repository("outage", f"http://127.0.0.1:{port}/gitea", SECRET)
    watcher.discovered("team/outage")
    target = ["--url", f"http://127.0.0.1:{port}/surehook", "--allow-private"]
    watcher.surehook("endpoint", "add", "outage", "--repo=team/outage", "--format=gitea", *target)
    clone = Clone(tmp_path / "clone", forge.remote("outage"))

    def received(sender, requests):
        pushes = (r.payload for r in requests if r.path == f"/{sender}" and r.headers["x-gitea-event"] == "push")
        return {payload["after"]: payload for payload in pushes}

    with recorder(port) as (_, before):
        pushes = [push(clone) for _ in range(25)]
        wait_for("Gitea's webhooks", lambda: len(received("gitea", before)) == len(pushes))
    pushes += [push(clone) for _ in range(15)]
    with watcher.killed():
        pushes += [push(clone) for _ in range(20)]
    pushes += [push(clone) for _ in range(15)]
    with recorder(port) as (_, after):
        pushes += [push(clone) for _ in range(25)]
        last = {made.after for made in pushes[75:]}
        wait_for("both senders", lambda: all(last <= received(name, after).keys() for name in ("gitea", "surehook")))
    ours, theirs = (received(name, before + after) for name in ("surehook", "gitea"))
    report(f"Of {len(pushes)} pushes, surehook delivered {len(ours)} and Gitea {len(theirs)}.")
    delivered = [(payload["before"], payload["after"], payload["pusher"]["login"]) for payload in ours.values()]
    assert delivered == [(made.before, made.after, gitea.USER) for made in pushes]
