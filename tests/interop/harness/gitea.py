"""A real Gitea, offline and on loopback only."""

import os
import pwd
import secrets
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .processes import environment, free_port, installed, run, server, wait_for
from .web import call

USER = "team"
SETTINGS = """
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = {public_url}/
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[actions]
ENABLED = false
[migrations]
ALLOW_LOCALNETWORKS = true
[queue]
; With more workers, which is the default from four cores, Gitea reorders its own webhooks.
MAX_WORKERS = 1
[webhook]
ALLOWED_HOST_LIST = loopback
"""


@dataclass
class Gitea:
    port: int
    token: str
    repositories: Path

    def request(self, method: str, path: str, body: Any = None) -> Any:
        return call(f"http://127.0.0.1:{self.port}/api/v1/{path}", body, method, Authorization=f"token {self.token}")

    def post(self, path: str, body: Any) -> Any:
        return self.request("POST", path, body)

    def create_repository(self, name: str, webhook_url: str, secret: str) -> Any:
        repository = self.post("user/repos", {"name": name, "private": True, "default_branch": "main"})
        config = {"url": webhook_url, "content_type": "json", "secret": secret}
        hook = {"type": "gitea", "active": True, "events": ["push", "create", "delete"], "config": config}
        self.post(f"repos/{USER}/{name}/hooks", hook)
        return repository

    def wait_for_push(self, full_name: str, commit: str) -> None:
        """Waits until Gitea has processed the push of a commit, and lists it as an activity."""
        feed = f"repos/{full_name}/activities/feeds"
        wait_for("Gitea to list the push", lambda: commit in str(self.request("GET", feed)))

    def remote(self, name: str) -> str:
        return f"http://{USER}:{self.token}@127.0.0.1:{self.port}/{USER}/{name}.git"


@contextmanager
def start(log: Path, port: int = 0, public_url: str = "", extra_settings: str = "") -> Iterator[Gitea]:
    with tempfile.TemporaryDirectory(prefix="surehook-gitea.", dir="/var/tmp") as home:
        port = port or free_port()
        settings = Path(home, "app.ini")
        public_url = public_url or f"http://127.0.0.1:{port}"
        settings.write_text(SETTINGS.format(port=port, public_url=public_url) + extra_settings)
        options: dict[str, Any] = {"cwd": home, "env": environment(HOME=home, GITEA_WORK_DIR=home)}
        if os.geteuid() == 0:
            # Gitea must run as an unprivileged user.
            account = pwd.getpwnam("nobody")
            options |= {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
            for path in (home, settings):
                os.chown(path, account.pw_uid, account.pw_gid)
        gitea = [installed("gitea") / "gitea", "--config", settings]
        run([*gitea, "migrate"], **options)
        user = ["--username", USER, "--password", secrets.token_hex(), "--email", "team@example.com"]
        run([*gitea, "admin", "user", "create", *user, "--admin", "--must-change-password=false"], **options)
        token = run([*gitea, "admin", "user", "generate-access-token", "-u", USER, "--scopes=all", "--raw"], **options)
        with server([*gitea, "web"], port, log, **options):
            yield Gitea(port, token.split()[-1], Path(home, "data/gitea-repositories"))
