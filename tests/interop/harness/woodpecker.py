"""A model of Woodpecker 3.17, with the responses and commit statuses that a real one gave to Gitea's webhooks."""

import json
import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from .gitea import Gitea
from .web import Request

# The pipeline's `when` excludes this branch.
FILTERED_BRANCH = "experiment"


@dataclass
class Response:
    status: int
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, order=True)
class Pipeline:
    repository: str
    event: str
    commit: str


def requested_pipeline(request: Request) -> Pipeline | None:
    """A tag is built from its `create` event, and a branch from its `push`."""
    event, body = request.headers["x-gitea-event"], request.payload
    repository = body["repository"]["full_name"]
    if event == "push" and body["ref"].startswith("refs/heads/"):
        return Pipeline(repository, "push", body["after"])
    if event == "create" and body["ref_type"] == "tag":
        return Pipeline(repository, "tag", body["sha"])
    if event == "pull_request" and body["action"] in ("opened", "synchronized"):
        return Pipeline(repository, "pr", body["pull_request"]["head"]["sha"])
    return None


def is_filtered(push: Any) -> bool:
    return bool(push["ref"] == f"refs/heads/{FILTERED_BRANCH}" or "[skip ci]" in push["head_commit"]["message"])


class Woodpecker:
    url: str

    def __init__(self, forge: Gitea) -> None:
        self.forge = forge
        self.repository_ids: dict[str, int] = {}  # By the token in the webhook's URL.
        self.disabled: set[str] = set()
        self.pipelines: list[Pipeline] = []

    def activate(self, repository: Any, is_webhook_active: bool = True) -> str:
        """Adds the repository's webhook to Gitea, and returns its path in Gitea's API."""
        token = secrets.token_urlsafe(96)
        self.repository_ids[token] = repository["id"]
        config = {"url": f"{self.url}/api/hook?access_token={token}", "content_type": "json"}
        events = ["push", "create", "pull_request", "release"]
        path = f"repos/{repository['full_name']}/hooks"
        hook = self.forge.post(path, {"type": "gitea", "active": is_webhook_active, "events": events, "config": config})
        return f"{path}/{hook['id']}"

    def receive(self, request: Request) -> Response:
        token = request.path.removeprefix("/api/hook?access_token=")
        if self.repository_ids.get(token) != request.payload["repository"]["id"]:
            return Response(400, "the token is not that of this repository")
        pipeline = requested_pipeline(request)
        if pipeline is None:
            return Response(200, "ignored")
        if pipeline.repository in self.disabled:
            return Response(204)
        if pipeline.event == "push" and is_filtered(request.payload):
            return Response(204, headers={"Pipeline-Filtered": "true"})
        self.pipelines.append(pipeline)
        number = len(self.pipelines)
        status = {"context": f"ci/woodpecker/{pipeline.event}/test", "target_url": f"{self.url}/pipeline/{number}/1"}
        for state in ("pending", "pending", "success"):
            self.forge.post(f"repos/{pipeline.repository}/statuses/{pipeline.commit}", {**status, "state": state})
        return Response(200, json.dumps({"number": number, "status": "pending"}))


@contextmanager
def start(forge: Gitea) -> Iterator[Woodpecker]:
    woodpecker = Woodpecker(forge)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            headers = {name.lower(): value for name, value in self.headers.items()}
            response = woodpecker.receive(Request(self.path, headers, body))
            self.send_response_only(response.status)
            for name, value in response.headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as httpd:
        woodpecker.url = f"http://127.0.0.1:{httpd.server_port}"
        thread = threading.Thread(target=httpd.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield woodpecker
        finally:
            httpd.shutdown()
            thread.join()
