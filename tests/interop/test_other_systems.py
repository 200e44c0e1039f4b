"""The first steps with the defaults that Git 3 plans, and on an operating system that is not supported."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.directories import public_directory
from harness.history import Clone
from harness.processes import environment, installed, run, wait_for
from harness.surehook import start
from harness.web import recorder
from test_readme import WAIT_FOR_BUILD, Trial, complaints

ROOT = Path(__file__).parents[2]
GIT_3_DEFAULTS = """
[init]
defaultBranch = main
defaultObjectFormat = sha256
defaultRefFormat = reftable
[safe]
bareRepository = explicit
"""


def replace_program(path: Path, script: str, monkeypatch: pytest.MonkeyPatch) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", str(path.parent), prepend=":")


def failure_of(*command: str | Path) -> str:
    """The messages of a command that must exit with 1."""
    return run(["sh", "-c", '"$@" 2>&1', "sh", *command], status=1)


@pytest.fixture
def git_3_home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Yields an empty directory. The defaults are in a wrapper, because surehook clears the environment of its git."""
    with public_directory() as programs, public_directory() as home:
        defaults = programs / "defaults"
        defaults.write_text(GIT_3_DEFAULTS)
        wrapper = f'GIT_CONFIG_NOSYSTEM=0 GIT_CONFIG_SYSTEM="{defaults}" exec "{installed("new_git")}/git" "$@"'
        replace_program(programs / "git", wrapper, monkeypatch)
        monkeypatch.setenv("HOME", str(home))

        probe = programs / "probe.git"
        run(["git", "init", "--bare", probe])
        formats = run(["git", "--git-dir", probe, "rev-parse", "--show-object-format", "--show-ref-format"])
        assert formats.split() == ["sha256", "reftable"]
        run(["git", "-C", probe, "rev-parse"], status=128)
        yield home


@pytest.mark.git_defaults
def test_the_demo_builds_its_push(git_3_home: Path) -> None:
    output = run([os.environ["SUREHOOK_BINARY"], "demo", "--once"], env=environment(SUREHOOK_DATA=f"{git_3_home}/data"))
    assert "building commit" in output


@pytest.mark.git_defaults
@pytest.mark.parametrize("title", ["On this machine", "Hosted by surehook"])
def test_a_quick_start_builds_its_push(git_3_home: Path, tmp_path: Path, title: str) -> None:
    trial = Trial(str(git_3_home), tmp_path / "output")
    output = trial.follow(title, after=WAIT_FOR_BUILD)
    # With libcurl 8.23, git reports a redirect after any server's 401 if the URL contains a password.
    assert [line for line in complaints(output) if not line.startswith("warning: redirecting to ")] == []


@pytest.mark.git_defaults
def test_a_new_repository_can_be_followed_hosted_and_converted_as_advised(git_3_home: Path, tmp_path: Path) -> None:
    upstream, imported = git_3_home / "upstream.git", git_3_home / "ada's app.git"
    for bare in (upstream, imported):
        run(["git", "init", "--bare", bare])
    clone = Clone(tmp_path / "clone")
    clone.commit("Add a file", "file")
    clone.git("push", str(upstream), "main")
    clone.git("push", str(imported), "main")

    with start(tmp_path / "surehook.log") as surehook, recorder() as (url, requests):
        import_command = ["repo", "import", str(imported), "--name", "imported"]
        refusal = failure_of(*surehook.command, *import_command)
        [advice] = re.findall(r"Convert it first: (.*)", refusal)
        run(["sh", "-c", advice], cwd=git_3_home)
        surehook(*import_command)
        surehook("repo", "follow", upstream.as_uri(), "--name", "followed")
        surehook("repo", "create", "hosted", "--object-format", "sha256")
        token = surehook("token", "create", "--push", "hosted")["token"]
        surehook("endpoint", "add", "ci", "--repo", "*", "--format", "github", "--url", url, "--allow-private")

        clone.commit("Change the file", "file")
        for remote in (upstream, imported, f"http://ada:{token}@127.0.0.1:{surehook.port}/hosted.git"):
            clone.git("push", str(remote), "main")
        surehook("repo", "fetch", "followed")
        wait_for("three webhooks", lambda: len(requests) >= 3)

    commit = clone.git("rev-parse", "HEAD")
    received = {each.payload["repository"]["name"]: each.payload["after"] for each in requests}
    assert received == {"followed": commit, "hosted": commit, "imported": commit}


@pytest.mark.readme
@pytest.mark.parametrize("script", ["run", "test", "packaging/build"])
def test_on_macos_a_script_points_to_the_container(
    script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_program(tmp_path / "uname", "echo Darwin", monkeypatch)
    replace_program(tmp_path / "cargo", "echo cargo was started >&2; exit 1", monkeypatch)
    [problem, advice] = failure_of(ROOT / script).splitlines()
    assert "only on Linux" in problem
    assert "docs/guides/deployment.md#containers" in advice
