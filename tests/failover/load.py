"""The world around the cluster: Git clients, an upstream Git server, an application and a webhook receiver."""

import gzip
import json
import subprocess
import threading
import time
from collections.abc import Callable
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from audit import Change, Stream, Webhook
from cluster import Cluster, Server
from machines import ENVIRONMENT, Failure, run

PAUSE_S = 1
CLIENT_TIMEOUT_S = 10
# Short, so that a probe that waits for a frozen primary does not miss the promotion of another.
PROBE_TIMEOUT_S = 4
# Long enough that faults often find a delivery in flight.
RESPONSE_DELAY_S = 0.3
EMPTY_TREE = "4b825dc642cb6eb9a060e54bf8d69288fbee4904"


class Handler(BaseHTTPRequestHandler):
    """Receives webhooks at /NAME, and serves the upstream repositories at /NAME.git."""

    def __init__(self, load: Load, *arguments: Any) -> None:
        self.load = load
        super().__init__(*arguments)

    def do_GET(self) -> None:
        self.upload_pack("advertisement", b"", "--advertise-refs")

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return
        if self.path.endswith("/git-upload-pack"):
            self.upload_pack("result", gzip.decompress(body) if self.headers["Content-Encoding"] else body)
            return
        self.load.streams[self.path[1:]].webhooks.append(Webhook(self.headers["X-Webhook-Id"], body, time.monotonic()))
        time.sleep(RESPONSE_DELAY_S)
        self.respond("text/plain", b"")

    def upload_pack(self, kind: str, request: bytes, *options: str) -> None:
        repository = self.load.directory / self.path.split("/")[1]
        command = ["git", "upload-pack", "--stateless-rpc", *options, str(repository)]
        environment = ENVIRONMENT | {"GIT_PROTOCOL": self.headers.get("Git-Protocol", "")}
        output = subprocess.run(command, input=request, env=environment, capture_output=True, check=False).stdout
        banner = b"001e# service=git-upload-pack\n0000" if options else b""
        self.respond(f"application/x-git-upload-pack-{kind}", banner + output)

    def respond(self, content_type: str, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            self.load.log("a client disconnected")

    def log_message(self, format: str, *arguments: Any) -> None:
        pass


class Load:
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.streams: dict[str, Stream] = {}
        # The start and end of each successful probe, by the name of its target.
        self.probes: dict[str, list[tuple[float, float]]] = {}
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        self.token = ""
        self.http = ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, self))
        self.url = f"http://127.0.0.1:{self.http.server_port}"
        threading.Thread(target=self.http.serve_forever, daemon=True).start()

    def start(self) -> None:
        host = self.cluster.hosts[0]
        self.token = host("token", "create", "--admin")["token"]
        for number in (1, 2):
            self.host(f"hosted-{number}", host)
            self.publish(f"orders-{number}", host)
        self.follow(host)
        self.follow(self.cluster.follower)
        self.probe("database", lambda: self.sql("SELECT pg_logical_emit_message(true, 'drill', '')", PROBE_TIMEOUT_S))
        for server in self.cluster.servers:
            self.probe(server.name, partial(self.call_api, server))

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def host(self, name: str, server: Server) -> None:
        def push(commit: str) -> None:
            if not (active := self.cluster.active()):
                raise Failure("no server accepts Git requests")
            url = f"http://drill:{self.token}@{active.address}/{name}.git"
            self.git(name, "push", url, f"{commit}:refs/heads/main")

        self.create_repository(name)
        server("repo", "create", name)
        self.produce(self.subscribe("push", name, server), partial(self.commit, name), push)

    def follow(self, server: Server) -> None:
        """Follows one more remote, with its mirror on this server."""
        name = f"remote-{sum(stream.kind == 'follow' for stream in self.streams.values()) + 1}"
        self.create_repository(name)
        server("repo", "follow", f"{self.url}/{name}.git", "--name", name, "--interval=2s")
        update = partial(self.git, name, "update-ref", "refs/heads/main")
        self.produce(self.subscribe("follow", name, server), partial(self.commit, name), update)

    def publish(self, name: str, server: Server) -> None:
        def send(number: str) -> None:
            payload = json.dumps({"number": number})
            self.sql(f"SELECT outbox_publish('Placed', '{name}', '{payload}', idempotency_key => '{name}/{number}')")

        self.produce(self.subscribe("publish", name, server), lambda last: str(int(last or 0) + 1), send)

    def subscribe(self, kind: str, name: str, server: Server) -> Stream:
        self.streams[name] = Stream(kind, name)
        scope = "--aggregate" if kind == "publish" else "--repo"
        server("endpoint", "add", name, scope, name, "--url", f"{self.url}/{name}", "--allow-private")
        return self.streams[name]

    def produce(self, stream: Stream, successor: Callable[[str], str], send: Callable[[str], object]) -> None:
        """Sends one change after another, and repeats each until it is acknowledged."""

        def step() -> None:
            last = stream.changes[-1] if stream.changes else None
            if last is None or last.acknowledged:
                last = Change(successor(last.value if last else ""), time.monotonic())
                stream.changes.append(last)
            send(last.value)
            last.acknowledged = True

        self.repeat(stream.name, step)

    def probe(self, name: str, request: Callable[[], object]) -> None:
        def step() -> None:
            started = time.monotonic()
            request()
            self.probes[name].append((started, time.monotonic()))

        self.probes[name] = []
        self.repeat(name, step)

    def repeat(self, name: str, step: Callable[[], None]) -> None:
        def loop() -> None:
            while not self.stopping.wait(PAUSE_S):
                try:
                    step()
                except Failure as failure:
                    self.log(f"{name}: {failure}")

        self.threads.append(threading.Thread(target=loop, daemon=True))
        self.threads[-1].start()

    def call_api(self, server: Server) -> None:
        if (status := server.status("/api/v1/endpoints", self.token)) != 200:
            raise Failure(f"the API responded {status}" if status else "the API did not respond")

    def sql(self, statement: str, timeout_s: float = CLIENT_TIMEOUT_S) -> None:
        run(["psql", "-X", self.cluster.url(), "-c", statement], timeout_s)

    def create_repository(self, name: str) -> None:
        run(["git", "init", "--bare", "--initial-branch=main", self.directory / f"{name}.git"])

    def commit(self, name: str, parent: str) -> str:
        return self.git(name, "commit-tree", EMPTY_TREE, "-m", name, *(["-p", parent] if parent else []))

    def git(self, name: str, *arguments: str) -> str:
        return run(["git", "-C", self.directory / f"{name}.git", *arguments], CLIENT_TIMEOUT_S)

    def log(self, message: str) -> None:
        with (self.directory / "clients.log").open("a") as log:
            print(time.strftime("%FT%TZ", time.gmtime()), message, file=log)
