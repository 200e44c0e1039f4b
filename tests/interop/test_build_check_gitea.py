"""On a real Gitea, the quick start's command names the unbuilt heads and older losses."""

import os
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from harness import gitea
from harness.directories import migrated_data_directory
from harness.history import Clone
from harness.processes import run
from harness.team import TOKEN_SCOPES, Account
from test_organization_readme import documented_command

pytestmark = pytest.mark.follow_gitea

NAMES = [f"acme/app-{number:02}" for number in range(15)]
WITHOUT_CI = NAMES[4::9]
WITH_PREVIEW = NAMES[::5]
SKIPPED = NAMES[2]
# Their heads change only README.md. The second one's parent is unbuilt.
WITH_README = NAMES[6:8]
ARCHIVED = NAMES[8]
# Neither has had a push for a year, but the second has pull requests.
DORMANT = NAMES[9]
WITH_PULLS = NAMES[11]
# The preview service has reported on the last.
UNBUILT = [NAMES[1], WITH_README[1], NAMES[10]]


def commit(clone, message, path, parent=None):
    if parent:
        clone.git("checkout", "--detach", parent)
    clone.commit(message, path)
    return clone.git("rev-parse", "HEAD")


def push(forge, clone, name, *refspecs):
    clone.git("push", f"http://{gitea.USER}:{forge.token}@127.0.0.1:{forge.port}/{name}.git", *refspecs)


def report_success(forge, name, sha, context):
    forge.post(f"repos/{name}/statuses/{sha}", {"state": "success", "context": context})


def create_organization(forge, clone):
    """Returns the title and the link of each unbuilt head, as Gitea gives them."""
    forge.post("orgs", {"username": "acme"})
    built, _, code, marked = (commit(clone, title, "file") for title in ("First", "Second", "Third", "Tidy [skip ci]"))
    readme = commit(clone, "Explain", "README.md", parent=code)
    heads = {SKIPPED: marked} | dict.fromkeys(WITH_README, readme)

    for name in NAMES:
        forge.post("orgs/acme/repos", {"name": name.removeprefix("acme/"), "private": True, "default_branch": "main"})
        push(forge, clone, name, f"{heads.get(name, code)}:refs/heads/main")
        if name in WITH_PREVIEW:
            report_success(forge, name, code, "deploy/netlify")
        if name not in WITHOUT_CI:
            report_success(forge, name, built if name in [*UNBUILT, ARCHIVED, DORMANT] else code, "ci/test")

    proposed = {"readme": readme} | {name: commit(clone, name, "file", parent=code) for name in ("built", "lost")}
    push(forge, clone, WITH_PULLS, *(f"{sha}:refs/heads/{branch}" for branch, sha in proposed.items()))
    report_success(forge, WITH_PULLS, proposed["built"], "ci/test")
    pulls = [
        forge.post(f"repos/{WITH_PULLS}/pulls", {"title": name, "head": name, "base": "main"}) for name in proposed
    ]

    commits = [forge.request("GET", f"repos/{name}/git/commits/main") for name in UNBUILT]
    expected = [(found["commit"]["message"].strip(), found["html_url"]) for found in commits]
    return [*expected, ("lost", pulls[-1]["html_url"])]


def add_past(forge):
    forge.request("PATCH", f"repos/{ARCHIVED}", {"archived": True})
    # The API cannot date a repository.
    age = "UPDATE repository SET updated_unix = updated_unix - 365 * 86400 WHERE 'acme/' || name IN (?, ?)"
    with closing(sqlite3.connect(forge.repositories.with_name("gitea.db"), timeout=30)) as database, database:
        database.execute(age, (DORMANT, WITH_PULLS))


def test_one_command_names_the_unbuilt_heads(tmp_path, monkeypatch):
    with gitea.start(tmp_path / "gitea.log") as forge, migrated_data_directory() as data:
        expected = create_organization(forge, Clone(tmp_path / "clone"))
        add_past(forge)
        monkeypatch.chdir(tmp_path)
        Path("token.txt").write_text(forge.token)
        forge_add = documented_command("docs/quick-starts/forge.md", "forge add", f"http://127.0.0.1:{forge.port}")
        surehook = ["sh", "-c", 'exec "$@" 2>&1', "sh", os.environ["SUREHOOK_BINARY"], "--data", data]

        # No server runs, so the first check has no mirror, and the second has all.
        for command in (forge_add, ["endpoint", "test", "acme-builds"]):
            report = run([*surehook, *command])
            print(report)
            assert "open pull requests of 13 repositories.\nLeft out 1 archived repository, and 1 without" in report
            # The label depends on how long ago the set-up has pushed.
            assert re.findall(r'(?:no build|too recent to tell)  .* ago: "(.*?)".* (http.*)', report) == expected
            assert re.findall(r"no CI +(.*)", report) == [", ".join(WITHOUT_CI)]
            assert "--expect-status" not in report, "the alert ignores the preview"


def create_old_losses(forge: gitea.Gitea, clone: Clone) -> None:
    """Everything is three days old, except for two pushes of old commits."""
    forge.post("orgs", {"username": "acme"})
    built = commit(clone, "Built", "Jenkinsfile")
    lost = commit(clone, "Lost", "file")
    clone.commit_many(120)
    outage = clone.git("rev-parse", "main")
    clone.git("checkout", "--force", "--detach", built)
    clone.git("rm", "Jenkinsfile")
    removed = [commit(clone, "Without CI", "file") for _ in range(9)][-1]

    heads = {"busy": lost, "pushed": built, "stuck": lost, "outage": outage, "removed": removed}
    for name, head in heads.items():
        forge.post("orgs/acme/repos", {"name": name, "private": True, "default_branch": "main"})
        push_and_wait(forge, clone, f"acme/{name}", head, "main")
        report_success(forge, f"acme/{name}", built, "ci/test")
    forge.post(f"repos/acme/stuck/statuses/{lost}", {"state": "pending", "context": "ci/test"})

    with closing(sqlite3.connect(forge.repositories.with_name("gitea.db"), timeout=30)) as database, database:
        for table in ("action", "commit_status"):
            database.execute(f"UPDATE {table} SET created_unix = created_unix - 73 * 3600")
        for table in ("repository", "commit_status"):
            database.execute(f"UPDATE {table} SET updated_unix = updated_unix - 73 * 3600")

    push_and_wait(forge, clone, "acme/busy", removed, "other")
    push_and_wait(forge, clone, "acme/pushed", lost, "main")


def push_and_wait(forge: gitea.Gitea, clone: Clone, name: str, sha: str, branch: str) -> None:
    push(forge, clone, name, f"{sha}:refs/heads/{branch}")
    forge.wait_for_push(name, sha)


def test_the_findings_come_first_and_include_old_losses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with gitea.start(tmp_path / "gitea.log") as forge, migrated_data_directory() as data:
        create_old_losses(forge, Clone(tmp_path / "clone"))
        monkeypatch.chdir(tmp_path)
        reader = Account(forge, "reader")
        settings = {"name": "readers", "permission": "read", "includes_all_repositories": True}
        team = forge.post("orgs/acme/teams", {**settings, "units": ["repo.code", "repo.pulls"]})
        forge.request("PUT", f"teams/{team['id']}/members/{reader.name}")
        Path("token.txt").write_text(reader.create_token("surehook", TOKEN_SCOPES))
        forge_add = documented_command("docs/quick-starts/forge.md", "forge add", f"http://127.0.0.1:{forge.port}")

        report = run([os.environ["SUREHOOK_BINARY"], "--data", data, *forge_add])
        print(report)
        assert report.startswith("Checked ") and "Secret:" in report
        assert re.findall(r"^(no build|no result|too recent to tell|no CI) +acme/(\w+)", report, re.MULTILINE) == [
            ("no build", "busy"),
            ("no build", "outage"),
            ("no result", "stuck"),
            ("too recent to tell", "pushed"),
        ]
        assert re.search(r"acme/outage, .*; last build 3 days ago", report)
