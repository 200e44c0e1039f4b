"""A real Buildbot for a Gitea organization, its workers, and a reverse proxy in front of it."""

import json
import subprocess
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, IncompleteRead
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from .gitea import Gitea
from .processes import RECEIVERS, TIMEOUT_S, environment, free_port, installed, run, server, wait_for
from .web import call

AWAITS_BUILDS = "build(s) to finish"
WORKERS = ["first", "second", "third"]


def replace_once(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, f"expected one {old!r} in:\n{text}"
    return text.replace(old, new)


@dataclass
class Buildbot:
    """receivers/buildbot/organization.cfg lists the files in `directory` that change its behavior."""

    directory: Path
    port: int
    environment: dict[str, str]

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def list(self, resource: str) -> Any:
        """Repeats the request if Buildbot closes the connection before the body, as it can under load."""

        def attempt() -> Any:
            with suppress(IncompleteRead):
                return call(f"{self.url}/api/v2/{resource}")

        return wait_for(f"Buildbot's {resource}", attempt)[resource]

    def build_counts(self) -> Counter[str]:
        """The requested builds of each repository. There is one builder, so each build set is one build."""
        return Counter(buildset["sourcestamps"][0]["project"] for buildset in self.list("buildsets"))

    def rebuild(self, commit: str) -> None:
        """Runs the last build of a commit again, as its button does."""
        sets = [each["bsid"] for each in self.list("buildsets") if each["sourcestamps"][0]["revision"] == commit]
        [request] = [each for each in self.list("buildrequests") if each["buildsetid"] == max(sets)]
        [build] = [each for each in self.list("builds") if each["buildrequestid"] == request["buildrequestid"]]
        call(
            f"{self.url}/api/v2/builds/{build['buildid']}",
            {"jsonrpc": "2.0", "id": 1, "method": "rebuild", "params": {}},
        )

    def longest_wait_s(self) -> int:
        claimed = [request for request in self.list("buildrequests") if request["claimed"]]
        return int(max(request["claimed_at"] - request["submitted_at"] for request in claimed))

    @contextmanager
    def master(self) -> Iterator[Buildbot]:
        log = self.directory / "twistd.log"
        log.write_text("")
        command = [installed("buildbot") / "bin/buildbot", "start", "--nodaemon", self.directory]
        with server(command, self.port, self.directory / "log", env=self.environment) as process:
            wait_for("Buildbot to start", lambda: "BuildMaster is running" in log.read_text())
            try:
                yield self
            finally:
                # A clean shutdown can wait forever for a build whose worker was killed.
                process.terminate()
                wait_for("Buildbot to stop", lambda: process.poll() is not None or AWAITS_BUILDS in log.read_text())
                process.kill()

    @contextmanager
    def workers(self) -> Iterator[subprocess.Popen[bytes]]:
        directory = Path(tempfile.mkdtemp(prefix="workers.", dir=self.directory))
        command = [installed("buildbot") / "bin/twistd", "--nodaemon", "--python", RECEIVERS / "buildbot/workers.tac"]
        with server(command, None, directory / "log", env=self.environment, cwd=directory) as process:
            wait_for("the workers", lambda: all(worker["connected_to"] for worker in self.list("workers")), 0.5)
            yield process


@contextmanager
def start(directory: Path, forge: Gitea, settings: str, secret: str) -> Iterator[Buildbot]:
    """Starts a master with `settings` from the guide, to which it adds a change filter and a secret that can change."""
    port = free_port()
    variables = environment(
        PORT=str(port),
        WORKER_PORT=str(free_port()),
        WORKERS=" ".join(WORKERS),
        GITEA_URL=f"http://127.0.0.1:{forge.port}",
        GITEA_TOKEN=forge.token,
    )
    program = installed("buildbot") / "bin/buildbot"
    run([program, "create-master", directory])
    settings = replace_once(settings, '"SECRET"', "current_secret")
    settings = replace_once(settings, 'name="all"', 'name="all", change_filter=util.ChangeFilter(filter_fn=is_built)')
    (directory / "master.cfg").write_text((RECEIVERS / "buildbot/organization.cfg").read_text() + settings)
    (directory / "secret").write_text(secret)
    (directory / "duration").write_text("0")
    with Buildbot(directory, port, variables).master() as running:
        yield running


@contextmanager
def proxy(buildbot: Buildbot, refusals: dict[str, HTTPStatus], received: list[bytes]) -> Iterator[str]:
    """Yields the URL of a proxy that records each body. It refuses each repository in `refusals` with that status."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            received.append(body)
            if status := refusals.get(json.loads(body)["repository"]["full_name"]):
                self.respond(status, status.phrase.encode())
                return
            with closing(HTTPConnection("127.0.0.1", buildbot.port, timeout=TIMEOUT_S)) as connection:
                connection.request("POST", self.path, body, dict(self.headers))
                response = connection.getresponse()
                self.respond(response.status, response.read())

        def respond(self, status: int, body: bytes) -> None:
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as httpd:
        thread = threading.Thread(target=httpd.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{httpd.server_port}"
        finally:
            httpd.shutdown()
            thread.join()
