"""A team that has set up a real Gitea, Buildbot and surehook by running the blocks of docs/guides/gitea-buildbot.md."""

import base64
import os
import re
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any

from . import buildbot, gitea
from .history import Clone
from .processes import environment, free_port, run, server, wait_for
from .surehook import Surehook
from .web import Request, call, recorder

GUIDE = (Path(__file__).parents[3] / "docs/guides/gitea-buildbot.md").read_text(encoding="utf-8")
# The shell blocks. One that is added to the guide fails here until a test runs it.
BLOCKS = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
SERVE, CREATE_SECRET, CONNECT, CREATE_TOKEN, PUSH_AND_WAIT, SEND_ALWAYS, SKIP_WORK = BLOCKS
[BUILDBOT_SETTINGS] = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
# The guide links to the quick start for the token's scopes. An organization needs no read:user.
QUICK_START = (Path(__file__).parents[3] / "docs/quick-starts/forge.md").read_text(encoding="utf-8")
TOKEN_SCOPES = [scope for scope in re.findall(r"`(read:\w+)`", QUICK_START) if scope != "read:user"]
CI_ENDPOINTS = ["ci", "ci-pull-requests"]
# The guide's deadlines and the default interval, shortened.
DEADLINE_S = 30
INTERVAL_S = 5


class Account:
    """A user of Gitea who is no administrator."""

    def __init__(self, forge: gitea.Gitea, name: str) -> None:
        self.forge = forge
        self.name = name
        self.password = secrets.token_hex()
        user = {"username": name, "password": self.password, "email": f"{name}@example.com"}
        self.id = forge.post("admin/users", {**user, "must_change_password": False})["id"]
        self.token = self.create_token("work", ["all"])

    def manage_tokens(self, method: str, path: str, body: Any = None) -> Any:
        basic = base64.b64encode(f"{self.name}:{self.password}".encode()).decode()
        url = f"http://127.0.0.1:{self.forge.port}/api/v1/users/{self.name}/tokens{path}"
        return call(url, body, method, Authorization=f"Basic {basic}")

    def create_token(self, name: str, scopes: list[str]) -> str:
        return str(self.manage_tokens("POST", "", {"name": name, "scopes": scopes})["sha1"])

    def request(self, method: str, path: str, body: Any = None) -> Any:
        url = f"http://127.0.0.1:{self.forge.port}/api/v1/{path}"
        return call(url, body, method, Authorization=f"token {self.token}")

    def remote(self, full_name: str) -> str:
        return f"http://{self.name}:{self.token}@127.0.0.1:{self.forge.port}/{full_name}.git"


class Team:
    """`running` stops the programs that the steps of the guide start."""

    buildbot: buildbot.Buildbot
    workers: subprocess.Popen[bytes]
    server: subprocess.Popen[bytes]
    messages: list[Request]
    hook_path: str

    def __init__(self, forge: gitea.Gitea, directory: Path, data: Path, running: ExitStack) -> None:
        self.forge = forge
        self.directory = directory
        self.data = data
        self.running = running
        self.surehook = Surehook([Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", data], free_port())
        self.process = ExitStack()
        self.buildbot_processes = running.enter_context(ExitStack())
        self.starts = 0
        # The bodies that surehook has sent to the proxy in front of Buildbot.
        self.sent: list[bytes] = []
        # The repositories whose webhooks the proxy in front of Buildbot refuses.
        self.refusals: dict[str, HTTPStatus] = {}
        self.addresses = {
            "127.0.0.1:8080": f"127.0.0.1:{self.surehook.port}",
            "https://surehook.example.com": f"http://127.0.0.1:{self.surehook.port}",
            "https://git.example.com": f"http://127.0.0.1:{forge.port}",
        }
        (directory / "bin").mkdir()
        (directory / "bin/surehook").symlink_to(self.surehook.command[0])
        forge.post("orgs", {"username": "acme"})
        self.developer = self.add_member("developer", "write")
        self.contributor = self.add_member("contributor", "read")
        self.ci = self.add_member("ci", "write")
        self.reader = self.add_member("reader", "read")

    def add_member(self, name: str, permission: str) -> Account:
        account = Account(self.forge, name)
        units = {f"repo.{unit}": permission for unit in ("code", "pulls", "issues", "releases")}
        options = {"name": name, "permission": permission, "includes_all_repositories": True, "units_map": units}
        team_id = self.forge.post("orgs/acme/teams", options)["id"]
        self.forge.request("PUT", f"teams/{team_id}/members/{name}")
        return account

    def create_repository(self, name: str) -> Clone:
        self.forge.post("orgs/acme/repos", {"name": name, "private": True, "default_branch": "main"})
        clone = Clone(self.directory / name, "origin")
        clone.git("remote", "add", "origin", self.developer.remote(f"acme/{name}"))
        clone.commit(f"Start {name}", "README.md")
        clone.git("push", "origin", "main")
        return clone

    def write_token(self, name: str) -> None:
        """Creates a token with the scopes that the guide names."""
        (self.directory / "token.txt").write_text(self.reader.create_token(name, TOKEN_SCOPES))

    def with_addresses(self, block: str) -> str:
        """Replaces the addresses of a block by those of the test's own servers."""
        for example, address in self.addresses.items():
            block = block.replace(example, address)
        assert "example.com" not in block, block
        return block

    def environment(self, **extra: str) -> dict[str, str]:
        return environment(PATH=f"{self.directory / 'bin'}:{os.environ['PATH']}", **extra)

    def run_as_operator(self, block: str) -> str:
        """Returns all that the commands print."""
        command = ["sh", "-ec", f"exec 2>&1\n{self.with_addresses(block)}"]
        return run(command, cwd=self.directory, env=self.environment(SUREHOOK_DATA=str(self.data)))

    def push_and_wait_as_developer(self, clone: Clone) -> str:
        """Runs the guide's check in a clone, without access to the data directory."""
        home = self.directory / "home"
        home.mkdir()
        [token] = set(re.findall(r"\bsh_[\w-]+", self.run_as_operator(CREATE_TOKEN)))
        (home / ".surehook-token").write_text(f"{token}\n")
        command = ["sh", "-ec", self.with_addresses(PUSH_AND_WAIT)]
        return run(command, cwd=clone.directory, env=self.environment(HOME=str(home)))

    def serve(self) -> None:
        self.starts += 1
        log = self.directory / f"surehook-{self.starts}.log"
        port = self.surehook.port
        command = ["sh", "-c", f"exec {self.with_addresses(SERVE)}"]
        variables = self.environment(SUREHOOK_DATA=str(self.data))
        self.server = self.process.enter_context(server(command, port, log, env=variables))
        wait_for("surehook to start", lambda: f"http://127.0.0.1:{port}" in log.read_text())

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.process.close()
        try:
            yield
        finally:
            self.serve()

    def start_buildbot(self, settings: str) -> None:
        self.run_as_operator(CREATE_SECRET)
        secret = (self.directory / "secret.txt").read_text()
        settings = self.with_addresses(settings).replace("CI_TOKEN", self.ci.create_token("ci", ["write:repository"]))
        enter = self.buildbot_processes.enter_context
        self.buildbot = enter(buildbot.start(self.directory / "master", self.forge, settings, secret))
        self.workers = enter(self.buildbot.workers())
        proxy = buildbot.proxy(self.buildbot, self.refusals, self.sent)
        self.addresses["https://buildbot.example.com"] = self.running.enter_context(proxy)

    @contextmanager
    def buildbot_stopped(self) -> Iterator[None]:
        self.buildbot_processes.close()
        yield
        self.buildbot_processes.enter_context(self.buildbot.master())
        self.workers = self.buildbot_processes.enter_context(self.buildbot.workers())

    def start_direct_buildbot(self, settings: str) -> buildbot.Buildbot:
        """Starts a Buildbot that gets Gitea's own webhook. It only queues its builds, and reports nothing."""
        secret = secrets.token_hex()
        settings = f"{self.with_addresses(settings)}c['services'] = []\n"
        direct = self.running.enter_context(buildbot.start(self.directory / "direct", self.forge, settings, secret))
        self.add_webhook(f"{direct.url}/change_hook/gitea", secret, ["push", "pull_request"])
        return direct

    def add_webhook(self, url: str, secret: str, events: list[str]) -> str:
        config = {"url": url, "content_type": "json", "secret": secret}
        hook = self.forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": events, "config": config})
        return f"orgs/acme/hooks/{hook['id']}"

    def connect(self) -> None:
        self.write_token("first")
        printed = self.run_as_operator(CONNECT)
        # A reader who follows such advice would send every push twice.
        assert "--event-type push" not in printed[printed.index("Added endpoint") :], printed
        [suggestion] = re.findall(r"surehook endpoint add (.+)", printed)
        assert suggestion.startswith("acme-builds ") and "--url" not in suggestion, printed
        [(url, secret)] = re.findall(r"URL: +(\S+)\s+Secret: (\S+)", printed)
        events = ["create", "delete", "fork", "push", "issues", "pull_request", "repository", "release", "status"]
        self.hook_path = self.add_webhook(url, secret, events)
        self.run_as_operator(SKIP_WORK)
        self.surehook("forge", "set", "acme", f"--interval={INTERVAL_S}s")
        for name in CI_ENDPOINTS:
            deadlines = [f"--expect-within={DEADLINE_S}s", f"--expect-result-within={DEADLINE_S}s"]
            self.surehook("endpoint", "set", name, *deadlines)


@contextmanager
def start(
    directory: Path,
    repositories: list[str],
    settings: str = BUILDBOT_SETTINGS,
    keeps_own_webhook: bool = False,
    gitea_settings: str = "",
) -> Iterator[tuple[Team, dict[str, Clone]]]:
    """The repositories have one commit each, which was pushed before surehook and Buildbot were set up."""
    with (
        gitea.start(directory / "gitea.log", extra_settings=gitea_settings) as forge,
        tempfile.TemporaryDirectory(prefix="surehook-team.", dir="/var/tmp") as data,
        recorder() as (alerts_url, messages),
        ExitStack() as running,
    ):
        # Under root, the embedded PostgreSQL runs as another user.
        Path(data).chmod(0o755)
        team = Team(forge, directory, Path(data), running)
        team.messages = messages
        team.addresses["https://ops.example.com/"] = alerts_url
        clones = {name: team.create_repository(name) for name in [*repositories, "handbook"]}
        with team.process:
            team.serve()
            team.start_buildbot(settings)
            team.connect()
            if keeps_own_webhook:
                secret = (directory / "secret.txt").read_text()
                team.add_webhook(f"{team.buildbot.url}/change_hook/gitea", secret, ["push", "pull_request"])
            else:
                team.run_as_operator(SEND_ALWAYS)
                # The default pages for more updates than the guide's value, including a repository's first build.
                for name in CI_ENDPOINTS:
                    team.surehook("endpoint", "set", name, "--expect-builds=all")
            yield team, clones
