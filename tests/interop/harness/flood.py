"""Peers for the memory tests: a receiver that keeps no bodies, and a Gitea whose commits have any statuses."""

import hashlib
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from . import mock_forge
from .installation import signature
from .limits import MIB, Route
from .processes import TIMEOUT_S


class CrowdedServer(ThreadingHTTPServer):
    request_queue_size = 1024


@contextmanager
def serving(handler: type[BaseHTTPRequestHandler]) -> Iterator[str]:
    with CrowdedServer(("127.0.0.1", 0), handler) as httpd:
        threading.Thread(target=httpd.serve_forever, args=(0.05,)).start()
        try:
            yield f"http://127.0.0.1:{httpd.server_port}"
        finally:
            httpd.shutdown()


def digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest()


@dataclass
class Sink:
    url: str = ""
    status: int = 204
    digests: list[str] = field(default_factory=list)
    # Responses wait while it is cleared.
    gate: threading.Event = field(default_factory=threading.Event)


@contextmanager
def sink() -> Iterator[Sink]:
    state = Sink()
    state.gate.set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body, left = hashlib.sha256(), int(self.headers["Content-Length"])
            while left and (chunk := self.rfile.read(min(left, MIB))):
                body.update(chunk)
                left -= len(chunk)
            state.digests.append(body.hexdigest())
            state.gate.wait(TIMEOUT_S)
            with suppress(ConnectionError):
                self.send_response_only(state.status)
                self.end_headers()

    with serving(Handler) as state.url:
        try:
            yield state
        finally:
            state.gate.set()


@dataclass
class Gitea:
    mock: mock_forge.MockForge
    url: str = ""
    # By commit, oldest first.
    statuses: dict[str, list[Any]] = field(default_factory=dict)

    def report(self, sha: str, context: str, description: str = "") -> None:
        listed = self.statuses.setdefault(sha, [])
        status = {"id": len(listed) + 1, "status": "success", "context": context, "description": description}
        listed.append(status | {"created_at": datetime.now(UTC).isoformat()})

    def page(self, sha: str, query: dict[str, list[str]]) -> bytes:
        # As in Gitea, whose names for the two orders are swapped.
        listed = self.statuses.get(sha, [])[:: 1 if query.get("sort") == ["highestindex"] else -1]
        size, number = int(query["limit"][0]), int(query["page"][0])
        return json.dumps(listed[size * (number - 1) : size * number]).encode()


@contextmanager
def gitea() -> Iterator[Gitea]:
    """The mock forge behind a proxy that serves the statuses itself."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            url = urlsplit(self.path)
            if url.path.endswith("/statuses"):
                status, headers, body = 200, [], forge.page(url.path.split("/")[-2], parse_qs(url.query))
            else:
                status, headers, body = self.forward()
            with suppress(ConnectionError):
                self.send_response_only(status)
                for name, value in [*headers, ("Content-Length", str(len(body)))]:
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

        def forward(self) -> tuple[int, list[tuple[str, str]], bytes]:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with closing(HTTPConnection(mock.url.removeprefix("http://"), timeout=TIMEOUT_S)) as connection:
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                kept = ("content-type", "www-authenticate")
                headers = [(name, value) for name, value in response.getheaders() if name.lower() in kept]
                return response.status, headers, response.read()

    with mock_forge.start("gitea") as mock:
        forge = Gitea(mock)
        with serving(Handler) as forge.url:
            yield forge


@dataclass
class Connection:
    """A forge connection, and the ids of its repositories."""

    forge: Gitea
    hook: Route
    secret: str
    repositories: dict[str, int]

    def body(self, repository: str, size: int, note: str = "") -> bytes:
        """A webhook of exactly `size` bytes."""
        fields = {"repository": {"id": self.repositories[repository], "full_name": repository}, "note": note}
        return (json.dumps(fields)[:-1].encode() + b', "text": "\\u003c').ljust(size - 2, b"x") + b'"}'

    def send(self, body: bytes, event: str = "issues") -> str:
        headers = {"X-Gitea-Event": event, "X-Gitea-Signature": signature(self.secret, body)}
        response = self.hook.with_headers(headers).post(body)
        assert response.status == 202, response.text
        return response.text
