"""A team that has set up a real Gitea, Buildbot and surehook as docs/guides/gitea-buildbot.md says."""

import base64
import os
import re
import secrets
import shlex
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from . import gitea
from .history import Clone
from .processes import environment, free_port, installed, run, server, wait_for
from .surehook import SECRET, Surehook
from .web import Request, call, recorder

GUIDE = (Path(__file__).parents[3] / "docs/guides/gitea-buildbot.md").read_text(encoding="utf-8")
# The guide's deadlines and the default interval, shortened. Nothing else differs from the guide.
DEADLINE_S = 30
INTERVAL_S = 5


def code_block(language: str) -> str:
    [block] = re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL)
    return str(block).replace("\\\n", "")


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
    def __init__(self, forge: gitea.Gitea, directory: Path, data: Path, messages: list[Request]) -> None:
        self.forge = forge
        self.directory = directory
        self.master = directory / "master"
        self.messages = messages
        self.surehook = Surehook([Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", data], free_port())
        self.process = ExitStack()
        self.starts = 0
        self.hook_path = ""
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
        (self.directory / "token.txt").write_text(self.reader.create_token(name, re.findall(r"`(read:\w+)`", GUIDE)))

    def serve(self) -> None:
        self.starts += 1
        log = self.directory / f"surehook-{self.starts}.log"
        port = self.surehook.port
        self.process.enter_context(server([*self.surehook.command, "serve", f"--listen=127.0.0.1:{port}"], port, log))
        wait_for("surehook to start", lambda: f"http://127.0.0.1:{port}" in log.read_text())

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.process.close()
        try:
            yield
        finally:
            self.serve()

    @contextmanager
    def buildbot(self) -> Iterator[str]:
        port = free_port()
        program = installed("buildbot") / "bin/buildbot"
        run([program, "create-master", self.master])
        settings = code_block("python").replace("https://git.example.com", f"http://127.0.0.1:{self.forge.port}")
        settings = settings.replace("SECRET", SECRET).replace(
            "CI_TOKEN", self.ci.create_token("ci", ["write:repository"])
        )
        assert settings.count('name="all"') == 1
        settings = settings.replace('name="all"', 'name="all", change_filter=util.ChangeFilter(filter_fn=is_built)')
        config = (installed("buildbot") / "organization.cfg").read_text() + settings
        (self.master / "master.cfg").write_text(config)
        command = [program, "start", "--nodaemon", self.master]
        with server(command, port, self.directory / "buildbot.log", env=environment(PORT=str(port))):
            wait_for("Buildbot to start", lambda: "BuildMaster is running" in (self.master / "twistd.log").read_text())
            yield f"http://127.0.0.1:{port}"

    def connect(self, buildbot_url: str, alerts_url: str) -> None:
        """Runs the guide's commands, and adds the organization's webhook."""
        (self.directory / "secret.txt").write_text(SECRET)
        self.write_token("first")
        script = code_block("sh").replace("https://git.example.com", f"http://127.0.0.1:{self.forge.port}")
        script = script.replace("https://buildbot.example.com", buildbot_url).replace(
            "https://ops.example.com/", alerts_url
        )
        script = re.sub(r"\w+\.txt", lambda name: str(self.directory / name[0]), script)
        [add_forge, *add_endpoints] = [shlex.split(line)[1:] for line in script.splitlines()]
        connection = self.surehook(*add_forge, f"--interval={INTERVAL_S}s")
        for command in add_endpoints:
            self.surehook(*command, "--allow-private")
            if "--expect-status" in command:
                deadlines = [f"--expect-within={DEADLINE_S}s", f"--expect-result-within={DEADLINE_S}s"]
                self.surehook("endpoint", "set", command[2], *deadlines)
        config = {"url": connection["hook_url"], "content_type": "json", "secret": connection["hook_secret"]}
        events = ["create", "delete", "fork", "push", "issues", "pull_request", "repository", "release", "status"]
        hook = self.forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": events, "config": config})
        self.hook_path = f"orgs/acme/hooks/{hook['id']}"


@contextmanager
def start(directory: Path, repositories: list[str]) -> Iterator[tuple[Team, dict[str, Clone]]]:
    """The repositories have one commit each, which was pushed before surehook and Buildbot were set up."""
    with (
        gitea.start(directory / "gitea.log") as forge,
        tempfile.TemporaryDirectory(prefix="surehook-team.", dir="/var/tmp") as data,
        recorder() as (alerts_url, messages),
    ):
        # Under root, the embedded PostgreSQL runs as another user.
        Path(data).chmod(0o755)
        team = Team(forge, directory, Path(data), messages)
        clones = {name: team.create_repository(name) for name in repositories}
        with team.buildbot() as buildbot_url, team.process:
            team.serve()
            team.connect(buildbot_url, alerts_url)
            yield team, clones
