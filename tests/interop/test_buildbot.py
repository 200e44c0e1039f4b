"""An unmodified Buildbot checks out and builds the pushed commits."""

import shutil
from contextlib import suppress
from http.client import IncompleteRead

import pytest
from harness.processes import environment, free_port, installed, run, server, wait_for
from harness.surehook import SECRET
from harness.web import call

pytestmark = pytest.mark.buildbot


@pytest.fixture
def buildbot(repository, tmp_path):
    port, master, log = free_port(), tmp_path / "master", tmp_path / "log"
    (tmp_path / "builds").touch()
    env = environment(PORT=str(port), SECRET=SECRET, REMOTE=repository.remote, BUILDS=str(tmp_path / "builds"))
    programs = installed("buildbot") / "bin"
    run([programs / "buildbot", "create-master", master])
    shutil.copy(installed("buildbot") / "master.cfg", master)
    with server([programs / "buildbot", "start", "--nodaemon", master], port, log, env=env):
        wait_for("Buildbot to start", lambda: "BuildMaster is running" in (master / "twistd.log").read_text())
        yield f"http://127.0.0.1:{port}"


def query(buildbot, path):
    """Repeats the request if Buildbot closes the connection before the body, as it can under load."""

    def attempt():
        with suppress(IncompleteRead):
            return call(f"{buildbot}/api/v2/{path}")

    return wait_for(f"Buildbot's {path}", attempt)


@pytest.mark.parametrize("format_name", ["github", "gitea", "gitlab"])
def test_builds_pushes_with_the_right_secret(format_name, buildbot, surehook, repository, clone, tmp_path):
    def builds(count):
        wait_for(f"build {count}", lambda: len(query(buildbot, "builds?complete=true")["builds"]) >= count)
        return (tmp_path / "builds").read_text().split()

    repository.add_endpoint(f"{buildbot}/change_hook/{format_name}", format_name, secret="wrong-secret")
    clone.commit("Initial commit", "README.md")
    first = clone.push("first push").commit
    [delivery] = repository.finished_deliveries(1)
    assert delivery["status"] == "failed"
    assert query(buildbot, "changes")["changes"] == []

    surehook("endpoint", "set", repository.name, "--secret", SECRET)
    surehook("endpoint", "test", repository.name)
    assert query(buildbot, "changes")["changes"] == []
    surehook("delivery", "redeliver", delivery["delivery_id"])
    repository.assert_published(1)
    assert builds(1) == [first]

    # Buildbot does not remember delivery ids, so a repeat builds again.
    surehook("delivery", "redeliver", delivery["delivery_id"])
    assert builds(2) == [first, first]

    clone.commit("Second commit", "second.c")
    clone.commit("Third commit", "third.c")
    clone.push("update")
    second, third = clone.git("rev-parse", "HEAD~1", "HEAD").split()
    assert sorted(builds(4)[2:]) == sorted([second, third])
    changes = sorted(query(buildbot, "changes")["changes"], key=lambda change: change["changeid"])[2:]
    assert [(change["revision"], change["branch"], change["files"]) for change in changes] == [
        (second, "main", ["second.c"]),
        (third, "main", ["third.c"]),
    ]

    clone.git("tag", "--message", "Version 1.0", "v1.0", second)
    clone.push("annotated tag", "refs/tags/v1.0")
    repository.assert_published(3)
    assert builds(5)[-1] == second
