"""An installation under the memory cap that stores the largest data that the limits allow."""

import json
import os
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from . import flood
from .api import Api, database_url
from .history import Clone
from .limits import CAPPED, LIMITS, MIB, Route
from .network import certificate
from .processes import free_port, run, server, wait_for
from .surehook import Repository, Surehook

REPOSITORY = "team/large"
BUNDLES = 300
BUNDLE_BYTES = 900_000
ATTEMPTS = 1_000
# Each has over a megabyte of headers, scopes and patterns.
CROWDED_ENDPOINTS = 20
# Its name comes last, so the health checks reach it after all others.
BROKEN_ENDPOINT = "zz-broken"


class Site:
    """The server can be restarted on the same data."""

    def __init__(self, stack: ExitStack, files: Path) -> None:
        self.files = files
        data = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="surehook-interop.", dir="/var/tmp")))
        # Under root, the embedded PostgreSQL runs as another user.
        data.chmod(0o755)
        self.surehook = Surehook([*CAPPED, Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", data], free_port())
        (files / "config").write_text("alerts.every_s = 1")
        self.sink = stack.enter_context(flood.sink())
        self.failing_sink = stack.enter_context(flood.sink())
        self.failing_sink.status = 400
        self.forge = stack.enter_context(flood.gitea())
        self.certificate, key = certificate(files, "receiver")
        self.tls_url, self.tls_paths = stack.enter_context(tls_receiver(self.certificate, key))
        self.running = stack.enter_context(ExitStack())
        self.process = self.start()
        self.api = Api.admin(self.surehook)
        canary = Repository(self.surehook, "canary")
        canary.add_endpoint(self.sink.url, "native")
        self.canary = Clone(files / "canary", canary.remote)
        # An existing record for each noun of a path.
        self.records: dict[str, str] = {}

    def start(self) -> subprocess.Popen[bytes]:
        port, log = self.surehook.port, self.files / "log"
        command = [*self.surehook.command, "serve", f"--listen=127.0.0.1:{port}", f"--config={self.files}/config"]
        process = self.running.enter_context(server(command, port, log))
        wait_for("surehook to start", lambda: f"://127.0.0.1:{port}" in log.read_text())
        return process

    def restart(self) -> None:
        self.running.close()
        self.process = self.start()

    def assert_alive(self, during: object) -> None:
        assert self.process.poll() is None, f"the server ended during {during}:\n{self.log_tail()}"

    def log_tail(self) -> str:
        return (self.files / "log").read_text()[-2000:]

    def sql(self, statement: str) -> str:
        options = ["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1"]
        return run(["psql", *options, database_url(self.surehook)], input=statement)

    def deliver_push(self) -> None:
        """Uses no route of the API, which may be busy."""
        before = len(self.sink.digests)
        self.canary.commit("Next")
        self.canary.push("update")
        wait_for("the webhook of a push", lambda: len(self.sink.digests) > before)

    def add_endpoint(self, name: str, format_name: str = "native", **settings: Any) -> None:
        settings = {"url": self.failing_sink.url, "allow_private": True} | settings
        self.api("POST", "/endpoints", {"name": name, "format": format_name, "settings": settings})


@contextmanager
def largest_site(files: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        site = Site(stack, files)
        store_pushes(site)
        store_dead_letter(site)
        store_endpoints(site)
        store_events(site)
        yield site


@contextmanager
def tls_receiver(certificate_file: Path, key_file: Path) -> Iterator[tuple[str, set[str]]]:
    """Yields its URL, and the paths that have had a request."""
    paths: set[str] = set()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate_file, key_file)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            paths.add(self.path)
            self.send_response_only(204)
            self.end_headers()

    with flood.CrowdedServer(("127.0.0.1", 0), Handler) as httpd:
        httpd.socket = context.wrap_socket(httpd.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=httpd.serve_forever, args=(0.05,)).start()
        try:
            yield f"https://127.0.0.1:{httpd.server_port}", paths
        finally:
            httpd.shutdown()


def store_pushes(site: Site) -> None:
    """Pushes with the largest payloads, and the largest commit with the most statuses."""
    clone = Clone(site.files / "large", Repository(site.surehook, "large").remote)
    for size in [LIMITS["Commit message"]] * 100 + [LIMITS["Commit, tag or tree object"] - MIB]:
        clone.git("commit", "--quiet", "--allow-empty", "--file=-", stdin="Subject\n\n".ljust(size, "x"))
    for number in range(10):
        clone.git("branch", f"copy-{number}", f"main~{90 - 10 * number}")
        clone.push("create branch", f"refs/heads/copy-{number}")
    commit = clone.push("first push").after
    site.sql(f"""
        INSERT INTO commit_statuses (repository_id, sha, state, context, description, target_url, creator)
        SELECT repository_id, '{commit}', 'success', lpad(n::text, {LIMITS["Status context"]}, 'c'),
               repeat('€', {LIMITS["Status description"]}),
               rpad('https://ci.example/', {LIMITS["Status target URL"]}, 'x'), 'ci'
          FROM repositories, generate_series(1, {LIMITS["Contexts per commit"]}) AS n WHERE name = '{REPOSITORY}'""")
    access = {"token": site.api.token, "allow_private": True}
    site.api("POST", "/repositories", {"name": "upstream"})
    site.api("POST", "/remotes", {"url": f"{site.api.url}/upstream.git", "name": "mirror", "access": access})
    site.records |= {"repository": REPOSITORY, "repositories": REPOSITORY, "commit": commit, "remotes": "mirror"}


def store_dead_letter(site: Site) -> None:
    """The largest webhook of a forge, after the most attempts with the largest responses."""
    repositories = {"acme/a": site.forge.mock("create", "acme/a")}
    site.forge.mock("commit", "acme/a", "main")
    access = {"url": site.forge.url, "token": site.forge.mock.token, "allow_private": True}
    saved = site.api("POST", "/forges", {"name": "acme", "kind": "gitea", "org": "acme"} | access)
    wait_for(
        "the first fetch", lambda: (shown := site.api("GET", "/forges/acme"))["repositories"] and not shown["pending"]
    )
    hook = Route(site.api.port, urlsplit(saved["hook_url"]).path, {})
    connection = flood.Connection(site.forge, hook, saved["hook_secret"], repositories)
    site.add_endpoint("failing", "gitea", repository="acme/*", event_types=["issues"], max_attempts=1)
    connection.send(connection.body("acme/a", LIMITS["Inbound hook body"]))
    (letter,) = wait_for("the dead letter", lambda: site.api.items("/dead-letters?endpoint=failing"))
    delivery = letter["delivery_id"]
    site.sql(f"""
        INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, status_code, error, response_body,
                                     response_headers, started_at, duration_ms, created_at)
        SELECT lane_id, seq, n, delivery_id, 'unanswered', 502, 'HTTP 502',
               convert_to(rpad('', {LIMITS["Response body"]}, '<p class="error">See https://status.example/</p>'), 'UTF8'),
               convert_to(repeat('x-trace: ' || repeat('x', 500) || chr(10), 8), 'UTF8'),
               started_at + n * interval '1 microsecond', 1, created_at
          FROM outbox_attempts, generate_series(2, {ATTEMPTS}) AS n WHERE delivery_id = '{delivery}'""")
    site.records |= {"deliveries": delivery, "dead-letters": delivery, "events": letter["event_id"], "forges": "acme"}
    site.records["hooks"] = hook.path.rpartition("/")[2]


def bundle(site: Site) -> str:
    """Trusts the TLS receiver. Its other certificates are large, because a debug build parses many of them slowly."""
    algorithm = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", site.files / "other.key"]
    other = run(["openssl", "req", "-x509", *algorithm, "-subj", "/CN=other", "-addext", f"nsComment={'x' * 30_000}"])
    return site.certificate.read_text() + f"{other}\n" * (BUNDLE_BYTES // len(other) + 1)


def store_endpoints(site: Site) -> None:
    """Endpoints whose CA bundles all differ, and endpoints with the most of every other setting."""
    site.add_endpoint("bundle-0", url=f"{site.tls_url}/0", ca_certificates=bundle(site), repository="bundles/*")
    site.sql(f"""
        INSERT INTO endpoints (name, url, secret, allow_private, aggregate_group, ca_certificates)
        SELECT 'bundle-' || n, '{site.tls_url}/' || n, 'secret', true, aggregate_group, ca_certificates || repeat(chr(10), n)
          FROM endpoints, generate_series(1, {BUNDLES - 1}) AS n WHERE name = 'bundle-0'""")
    count, size = LIMITS["Patterns per filter"], LIMITS["Filter pattern"]
    patterns = [f"{number}-".ljust(size - 20, "x") + "*" for number in range(count)]
    for number in range(CROWDED_ENDPOINTS):
        site.add_endpoint(
            f"crowded-{number}",
            headers={f"X-{name}": "x" * LIMITS["Custom header value"] for name in range(LIMITS["Custom headers"])},
            repositories=["team/*", *patterns[1:]],
            branches=patterns,
            tags=patterns,
            refs=[f"refs/{pattern}" for pattern in patterns],
            paths=patterns,
        )
    site.add_endpoint(BROKEN_ENDPOINT, repository="unused/*")
    site.records["endpoints"] = "bundle-1"


def store_events(site: Site) -> None:
    """The longest page of deliveries, some of which have the largest payload."""
    site.add_endpoint("paused", repository="*", event_types=["bulk"])
    site.api("POST", "/endpoints/paused/pause")
    page = LIMITS["List page"]
    large = json.dumps({"ref": "x" * (LIMITS["Event payload"] - 100)})
    site.sql(f"""
        SELECT count(outbox_publish('bulk', lpad((n % 100)::text, 500, 'a'),
                                    CASE WHEN n % 200 = 0 THEN '{large}' ELSE '{{}}' END::jsonb))
          FROM generate_series(1, {page}) AS n""")
    wait_for("the fan-out", lambda: site.api("GET", "/endpoints/paused")["pending"] == page)
    site.records["jobs"] = site.api("POST", "/endpoints/paused/backfill", {"since": 1})["job_id"]
    site.records["tokens"] = site.api("POST", "/tokens", {"read": ["*"]})["token_id"]
    site.records["alerts"] = "dead_letters"
