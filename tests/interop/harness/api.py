"""A client for surehook's API, and a repository with a delivery in each state."""

import json
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from typing import Any

from .history import Clone
from .processes import TIMEOUT_S, wait_for
from .surehook import Surehook
from .web import Request, recorder

PREFIX = "/api/v1"
# Every credential in these tests contains this text.
CREDENTIAL = "s3cr3t"


@dataclass
class Response:
    status: int
    headers: HTTPMessage
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    def assert_problem(self, status: int) -> None:
        assert (self.status, self.headers["Content-Type"]) == (status, "application/problem+json"), self.text
        assert self.json["status"] == status and all(self.json[name] for name in ("type", "title", "detail"))


@dataclass
class Api:
    port: int
    token: str | None

    @classmethod
    def admin(cls, surehook: Surehook) -> Api:
        return cls(surehook.port, surehook("token", "create", "--admin", "--note", "ops")["token"])

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def begin(self, method: str, path: str, body: Any = None, headers: Any = ()) -> HTTPConnection:
        """Sends a request without waiting for the response."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)
        authorization = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        data = json.dumps(body) if isinstance(body, dict) else body
        connection.request(method, PREFIX + path, data, authorization | dict(headers))
        return connection

    def send(self, *request: Any) -> Response:
        with closing(self.begin(*request)) as connection:
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())

    def __call__(self, *request: Any) -> Any:
        response = self.send(*request)
        assert response.status in (200, 201), (request, response.text)
        return response.json

    def items(self, path: str) -> list[Any]:
        return self("GET", path)["items"]

    def reader(self, repository: str) -> Api:
        return Api(self.port, self("POST", "/tokens", {"read": [repository]})["token"])

    def operations(self) -> list[tuple[str, str, str]]:
        """The id, method and path of each operation in the OpenAPI document."""
        return [
            (operation["operationId"], method.upper(), path.removeprefix(PREFIX))
            for path, item in self("GET", "/openapi.json")["paths"].items()
            for method, operation in item.items()
        ]


class Project:
    """The repository `api-test/NAME` with one push, and the endpoints `NAME` (delivered), `NAME-dead` and `NAME-paused`."""

    def __init__(self, api: Api, name: str, directory: Path, url: str, dead_url: str, requests: list[Request]) -> None:
        self.api, self.name, self.url, self.requests = api, name, url, requests
        self.repository, self.escaped = f"api-test/{name}", f"api-test%2F{name}"
        self.repository_id = api("POST", "/repositories", {"name": self.repository})["repository_id"]
        self.add_endpoint(name, url)
        self.add_endpoint(f"{name}-dead", dead_url, max_unanswered=1, count_every_silence=True)
        self.add_endpoint(f"{name}-paused", url)
        api("POST", f"/endpoints/{name}-paused/pause")
        self.clone = Clone(directory / name, f"http://git:{api.token}@127.0.0.1:{api.port}/{self.repository}.git")
        self.commit = self.push()
        self.published, self.failed, self.pending = map(self.delivery, ("published", "failed", "pending"))
        self.event = api("GET", f"/deliveries/{self.published}")["event_id"]
        self.job = api("POST", f"/endpoints/{name}/backfill", {"since": 60_000})["job_id"]
        wait_for("the job", lambda: api("GET", f"/jobs/{self.job}")["state"] == "done")
        wait_for("the alert", lambda: api("GET", f"/endpoints/{name}-dead")["now"]["alerts"])

    def add_endpoint(self, name: str, url: str, **settings: Any) -> None:
        settings |= {
            "url": url.replace("//", f"//bot:{CREDENTIAL}@") + f"?key={CREDENTIAL}",
            "headers": {"X-Key": CREDENTIAL},
            "secret": f"signing-{CREDENTIAL}",
            "repository": self.repository,
            "allow_private": True,
        }
        self.api("POST", "/endpoints", {"name": name, "settings": settings})

    def push(self) -> str:
        self.clone.commit(f"Change {self.name}", "file")
        return self.clone.push("update").after

    def delivery(self, status: str) -> str:
        path = f"/deliveries?repository={self.repository}&status={status}"
        return wait_for(f"a {status} delivery", lambda: self.api.items(path))[0]["delivery_id"]

    def records(self) -> dict[str, str]:
        """An existing record for each first segment of a path."""
        return {
            "alerts": "dead_letters",
            "commits": self.commit,
            "dead-letters": self.failed,
            "deliveries": self.failed,
            "endpoints": self.name,
            "events": self.event,
            "jobs": self.job,
            "repositories": self.escaped,
        }


@contextmanager
def project(api: Api, name: str, directory: Path) -> Iterator[Project]:
    # A socket that is bound but not listening refuses connections, and keeps other programs off its port.
    with recorder() as (url, requests), socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        try:
            yield Project(api, name, directory, url, f"http://127.0.0.1:{refusing.getsockname()[1]}/", requests)
        finally:
            for endpoint in api.items("/endpoints?limit=1000"):
                if endpoint["name"].startswith(name):
                    api("POST", f"/endpoints/{endpoint['name']}/pause")


def database_url(surehook: Surehook) -> str:
    directory = Path(surehook.command[-1], "postgres.socket").read_text().strip()
    return f"postgres://surehook@/surehook?host={directory}"
