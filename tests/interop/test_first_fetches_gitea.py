"""First fetches from a real Gitea that serves no Git over HTTP, or that lists a size which no clone has."""

import os
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from harness import gitea
from harness.directories import migrated_data_directory
from harness.processes import TIMEOUT_S, environment, run, wait_for
from harness.surehook import Surehook, start

pytestmark = pytest.mark.follow_gitea


def create_repository(forge: gitea.Gitea) -> None:
    forge.post("orgs", {"username": "acme"})
    forge.post("orgs/acme/repos", {"name": "app", "private": True, "default_branch": "main", "auto_init": True})


def connect(surehook: Surehook, forge: gitea.Gitea, *options: str) -> str:
    """Requires the exit code 0, and returns the warnings."""
    connection = ["--kind=gitea", f"--url=http://127.0.0.1:{forge.port}", "--org=acme", "--token-file=-"]
    command = [*surehook.command, "forge", "add", "acme", *connection, *options]
    done = subprocess.run(
        command, input=forge.token, capture_output=True, text=True, env=environment(), timeout=TIMEOUT_S, check=False
    )
    print(done.stderr)
    assert done.returncode == 0
    return done.stderr


@pytest.mark.parametrize("option", ["--check-builds", "--no-wait"])
def test_forge_add_warns_if_git_is_not_served_over_http(tmp_path: Path, option: str) -> None:
    settings = "[repository]\nDISABLE_HTTP_GIT = true\n"
    with gitea.start(tmp_path / "gitea.log", extra_settings=settings) as forge, start(tmp_path / "log") as surehook:
        create_repository(forge)
        warnings = connect(surehook, forge, option)
        assert f"Git cannot fetch http://127.0.0.1:{forge.port}/acme/app.git" in warnings
        assert forge.token not in warnings


def test_a_small_clone_is_followed_although_its_lfs_files_exceed_the_disk(tmp_path: Path) -> None:
    with gitea.start(tmp_path / "gitea.log") as forge, migrated_data_directory() as data:
        create_repository(forge)
        # Only the record of the file is needed. Gitea adds it to the size at the next push.
        lfs_bytes = 2 * shutil.disk_usage(data).total
        record = "INSERT INTO lfs_meta_object (oid, size, repository_id) SELECT ?, ?, id FROM repository"
        with closing(sqlite3.connect(forge.repositories.with_name("gitea.db"), timeout=30)) as database, database:
            database.execute(record, ("0" * 64, lfs_bytes))
        forge.post("repos/acme/app/contents/first", {"content": ""})
        wait_for("the new size", lambda: forge.request("GET", "repos/acme/app")["size"] * 1024 >= lfs_bytes)

        surehook = Surehook([os.environ["SUREHOOK_BINARY"], "--data", data], 0)
        assert "Git cannot fetch" not in connect(surehook, forge)
        assert surehook("forge", "show", "acme")["status"] == "healthy"

        pushed = forge.post("repos/acme/app/contents/second", {"content": ""})["commit"]["sha"]
        surehook("repo", "fetch", "acme/app")
        assert pushed in run([*surehook.command, "event", "list", "--json"])
