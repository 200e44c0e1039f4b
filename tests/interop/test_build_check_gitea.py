"""On a real Gitea with 15 repositories, the quick start's command names the unbuilt heads and the right glob."""

import os
import re
from pathlib import Path

import pytest
from harness import gitea
from harness.directories import migrated_data_directory
from harness.history import Clone
from harness.processes import run
from test_organization_readme import documented_command

pytestmark = pytest.mark.follow_gitea

NAMES = [f"acme/app-{number:02}" for number in range(15)]
WITHOUT_CI = NAMES[4::9]
WITH_PREVIEW = NAMES[::5]
# The preview service has reported on the second.
UNBUILT = [NAMES[1], NAMES[10]]
SKIPPED = NAMES[2]


def create_organization(forge, clone):
    forge.post("orgs", {"username": "acme"})
    commits = []
    for message in ("First", "Second", "Third", "Tidy [skip ci]"):
        clone.commit(message, "file")
        commits.append(clone.git("rev-parse", "HEAD"))
    built, _, head, marked = commits
    for name in NAMES:
        forge.post("orgs/acme/repos", {"name": name.removeprefix("acme/"), "private": True, "default_branch": "main"})
        remote = f"http://{gitea.USER}:{forge.token}@127.0.0.1:{forge.port}/{name}.git"
        clone.git("push", remote, f"{marked if name == SKIPPED else head}:refs/heads/main")
        statuses = [(head, "deploy/netlify")] if name in WITH_PREVIEW else []
        if name not in WITHOUT_CI:
            statuses.append((built if name in UNBUILT else head, "ci/test"))
        for commit, context in statuses:
            forge.post(f"repos/{name}/statuses/{commit}", {"state": "success", "context": context})
    return head


def test_one_command_names_the_unbuilt_heads(tmp_path, monkeypatch):
    with gitea.start(tmp_path / "gitea.log") as forge:
        head = create_organization(forge, Clone(tmp_path / "clone"))
        monkeypatch.chdir(tmp_path)
        Path("token.txt").write_text(forge.token)
        forge_add = documented_command("docs/quick-starts/forge.md", "forge add", f"http://127.0.0.1:{forge.port}")
        # No server runs, so --no-wait leaves every mirror empty.
        for options in ([], ["--no-wait"]):
            with migrated_data_directory() as data:
                surehook = ["sh", "-c", 'exec "$@" 2>&1', "sh", os.environ["SUREHOOK_BINARY"], "--data", data]
                report = run([*surehook, *forge_add, *options])
            assert "open pull requests of 15 repositories" in report
            # The label depends on how long ago the set-up has pushed.
            named = re.findall(r"(?:no build|too recent to tell)  +(.*)", report)
            assert named == [f"{name}, main, {head[:7]}" for name in UNBUILT]
            assert re.findall(r"no CI +(.*)", report) == [", ".join(WITHOUT_CI)]
            assert "endpoint set acme-builds --expect-status 'ci/*'" in report
