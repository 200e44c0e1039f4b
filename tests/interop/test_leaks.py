"""After every kind of failure, no secret is in the logs, metrics, API, dashboard, alerts or encrypted database."""

import base64
import html
import itertools
import json
import re
import socket
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from harness import mock_forge
from harness.follow import link_to, send
from harness.history import Clone
from harness.installation import stderr_of
from harness.network import certificate, tunneling_proxy
from harness.processes import wait_for
from harness.surehook import Repository
from harness.web import recorder

pytestmark = pytest.mark.secrets
SECRETS = {
    name: f"Canary{name.title()}0123456789abcdef".ljust(32, "0")
    for name in ("signing", "header", "password", "path", "query", "template", "login", "proxy", "database")
}
# Receivers escape these characters when they repeat a value.
PUNCTUATED = "CanaryPunctuated0123456789+/=&<\"'"
RESPONSE_BYTES_KEPT = 16 * 1024
FAILURES = ["301", "401", "404", "409", "410", "429", "500", "503", "timeout", "close", "garbage"]
ECHOES = ["json", "html", "cut"]
LIMITS = ["--max-attempts=1", "--max-age=1s", "--timeout=2s"]


class FailingReceiver(BaseHTTPRequestHandler):
    """Fails as the first path segment says, and repeats the request as debug pages do."""

    def handle(self):
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_):
        pass

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        echo, failure = f"{self.path}\n{self.headers}".encode() + body, self.path.split("/")[1]
        if failure in ECHOES:
            value = self.headers["X-Punctuated"]
            cut = SECRETS["header"].rjust(RESPONSE_BYTES_KEPT + 1)
            echo, failure = {"json": json.dumps(value), "html": html.escape(value), "cut": cut}[failure].encode(), "400"
        if failure.isdigit():
            self.send_response_only(int(failure))
            self.send_header("Location", self.path)
            self.send_header("X-Echo", self.headers["X-Custom"])
            self.end_headers()
        if failure == "timeout":
            self.rfile.read()
        elif failure != "close":
            self.wfile.write(echo)


@pytest.fixture
def destinations():
    """The URL of each failure."""
    with ThreadingHTTPServer(("127.0.0.1", 0), FailingReceiver) as httpd, socket.socket() as unlistened:
        threading.Thread(target=httpd.serve_forever, args=(0.05,)).start()
        unlistened.bind(("127.0.0.1", 0))
        host, tail = f"user:{SECRETS['password']}@127.0.0.1", f"{SECRETS['path']}?token={SECRETS['query']}"
        urls = {name: f"http://{host}:{httpd.server_port}/{name}/{tail}" for name in FAILURES + ECHOES}
        urls["tls"] = urls["500"].replace("http:", "https:")
        urls["proxy"] = urls["500"].replace("127.0.0.1", "localhost")
        yield urls | {"refused": f"http://{host}:{unlistened.getsockname()[1]}/{tail}"}
        httpd.shutdown()


@pytest.fixture
def config(installation, destinations):
    """The option for a proxy that refuses every tunnel, and a watchdog whose receiver fails."""
    with tunneling_proxy() as proxy:
        file = installation.files / "surehook.toml"
        file.write_text(f"""
            outbound.proxy = "http://user:{SECRETS["proxy"]}@127.0.0.1:{proxy.port}"
            outbound.no_proxy = ["127.0.0.1"]
            follow.alert_after_s = 1
            [watchdog]
            url = "{destinations["500"]}"
            format = "pagerduty"
            secret = "{SECRETS["signing"]}"
            allow_private = true
            every_s = 1
            database_unavailable_s = 1
        """)
        yield f"--config={file}"
        assert proxy.requests[0][1] == "Basic " + basic(SECRETS["proxy"])


class Visitor:
    """An administrator who keeps every response."""

    def __init__(self, surehook):
        self.port, self.seen = surehook.port, {}
        self.token = surehook("token", "create", "--admin")["token"]
        self.cookie = self.sign_in(self.token).split(";")[0]

    def sign_in(self, token):
        with closing(HTTPConnection("127.0.0.1", self.port)) as connection:
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            connection.request("POST", "/-/sign-in", f"token={token}", form)
            response = connection.getresponse()
            self.seen["sign-in"] = response.read().decode()
            return response.getheader("Set-Cookie")

    def request(self, path, method="GET", body=None, token=None):
        headers = {"Authorization": f"Bearer {token or self.token}", "Cookie": self.cookie}
        data = b"" if body is None else json.dumps(body).encode()
        status, _, content = send(self.port, method, path, data, headers | {"Content-Type": "application/json"})
        text = content.decode(errors="replace")
        self.seen[path] = self.seen.get(path, "") + text
        return status, text

    def read_api(self):
        """Requests every JSON list in the OpenAPI document, and the details of each item."""
        document = json.loads(self.request("/api/v1/openapi.json")[1])["paths"]
        readable = [path for path, item in document.items() if "get" in item and "event-stream" not in str(item)]
        paths = ["/api/v1" + path.removeprefix("/api/v1") for path in readable]
        for collection in (path for path in paths if "{" not in path):
            items = json.loads(self.request(collection)[1]).get("items", [])
            for item, path in itertools.product(items, (path for path in paths if path.startswith(collection + "/{"))):
                key = next(item[k] for k in ("alert_id", "name", "delivery_id", "job_id", "event_id") if k in item)
                # No repository here has anything to confirm.
                expected = 409 if path.endswith("/confirmation-preview") else 200
                if path.endswith("/request") and item["endpoint_name"] == "unrenderable":
                    expected = 404
                assert self.request(re.sub("{.*?}", key.replace("/", "%2F"), path))[0] == expected, (path, key)

    def read_dashboard(self):
        """Follows every link once, without its query."""
        pages = [""]
        for page in pages:
            for link in re.findall(r'<a [^>]*href="([^"?#:]*)["?#]', self.request(f"/-/{page}")[1]):
                if (target := html.unescape(link)) not in pages:
                    pages.append(target)


def fail_deliveries(installation, destinations, clone):
    surehook = installation.keyless
    common = [*LIMITS, "--allow-private", "--secret", SECRETS["signing"]]
    common += ["--header", f"X-Custom: Bearer {SECRETS['header']}", "--header", f"X-Punctuated: {PUNCTUATED}"]
    for name, url in destinations.items():
        # This format sends the secret itself.
        surehook("endpoint", "add", f"e-{name}", "--repo=team/app", "--format=gitlab", "--url", url, *common)
    template = destinations["404"].split(SECRETS["path"])[0] + f"?token={SECRETS['template']}&ref={{{{ref}}}}"
    surehook("endpoint", "add", "template", "--repo=team/app", "--url", template, *common)
    unrenderable = template + "{{ commits[9].id if branch == 'main' and head_commit.message is startingwith 'First' }}"
    surehook("endpoint", "add", "unrenderable", "--repo=team/app", "--url", unrenderable, *common)
    surehook("endpoint", "add", "pager", "--alerts", "--format=pagerduty", "--url", destinations["500"], *common)
    next_secret = surehook("endpoint", "rotate-secret", "e-401")["secret"]
    clone.commit("First", "file")
    clone.push("first")
    attempted = "SELECT count(DISTINCT endpoint_name) FROM outbox_status WHERE last_error IS NOT NULL"
    wait_for("every endpoint to fail", lambda: int(installation.sql(attempted)) == len(destinations) + 3)
    return next_secret


def fail_requests(visitor, destinations):
    assert visitor.sign_in(SECRETS["login"]) is None
    for path in ("/api/v1/me", "/team/app.git/info/refs?service=git-receive-pack"):
        assert visitor.request(path, token=SECRETS["login"])[0] == 401
    for name in ("e-301", "e-500", "e-refused", "e-proxy", "template", "pager"):
        assert visitor.request(f"/api/v1/endpoints/{name}/test", "POST", {})[0] == 200
    for settings in (
        {"url": destinations["500"].replace("http:", "ftp:")},
        {"url": destinations["500"].split("@")[1]},
        {"headers": {"X-Custom": SECRETS["header"] + "\n"}},
        {"secret": SECRETS["signing"] + " "},
    ):
        assert visitor.request("/api/v1/endpoints/e-500", "PATCH", settings)[0] in (400, 422)
    for tag in ("{{ ref", "{{ unknown }}", " {{ ref }}"):
        assert visitor.request("/api/v1/endpoints/template", "PATCH", {"url": destinations["500"] + tag})[0] in (
            400,
            422,
        )


def fail_statement(installation, visitor):
    """PostgreSQL quotes the row that violates a constraint."""
    installation.sql("ALTER TABLE endpoints ADD CONSTRAINT fault CHECK (name <> 'e-500') NOT VALID")
    assert visitor.request("/api/v1/endpoints/e-500", "PATCH", {"secret": SECRETS["signing"]})[0] >= 400
    installation.sql("ALTER TABLE endpoints DROP CONSTRAINT fault")


def fail_fetches(surehook, link):
    link.overrides = itertools.repeat(None)
    surehook("repo", "fetch", "mirror")
    for status in (301, 401, 500, 403):
        link.overrides = itertools.repeat(status)
        yield stderr_of(surehook, "repo", "fetch", "mirror")


def fail_database(installation, config, visitor):
    """Gives a worker a database password, and refuses its connections until its watchdog has tried to page."""
    keyed, url = installation.keyed, installation.url().replace("@", f":{SECRETS['database']}@")
    for mistake in ("&dbname=missing", "&sslmode=wrong", "&port=x"):
        yield stderr_of(keyed, "endpoint", "list", "--database-url", url + mistake)
    with installation.running(keyed, "worker", "--database-url", url, config) as log:
        installation.sql("ALTER DATABASE surehook ALLOW_CONNECTIONS false", database="postgres")
        disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'surehook'"
        installation.sql(disconnect, database="postgres")
        wait_for("the watchdog", lambda: re.search("watchdog.*500", log.read_text()))
        for path in ("/readyz", "/metrics", "/api/v1/endpoints", "/-/"):
            visitor.request(path)
        installation.sql("ALTER DATABASE surehook ALLOW_CONNECTIONS true", database="postgres")
    yield log.read_text()


def basic(password):
    return base64.b64encode(f"user:{password}".encode()).decode()


def assert_absent(secrets, places):
    """Searches for the start of each secret, also in the forms in which dumps and debug output show bytes."""
    secrets = {name: secret[:24] for name, secret in secrets.items()}
    leaks = [
        f"{name} in {place}: {text[max(0, text.index(form) - 150) :][:200]}"
        for name, secret in secrets.items()
        for form in (secret, secret.encode().hex(), str(list(secret.encode()))[1:-1])
        for place, text in places.items()
        if form in text
    ]
    assert not leaks, "\n".join(leaks)


@pytest.fixture
def forge():
    with mock_forge.start("github") as running:
        running("create", "acme/site")
        yield running


def test_no_secret_is_exposed(installation, destinations, config, forge):
    keyless, keyed, files = installation.keyless, installation.keyed, installation.files
    secrets = SECRETS | {"master key": installation.key.read_text().strip()}
    secrets |= {"basic": basic(SECRETS["password"]), "proxy basic": basic(SECRETS["proxy"]), "punctuated": PUNCTUATED}
    # The server has the key, but the run starts unencrypted, so that encrypting has a history to clean.
    with installation.running(keyed, "serve", config) as log, link_to(keyed.port) as link, recorder() as (chat, alerts):
        keyed("key", "decrypt")
        for name in ("native", "slack"):
            keyless("endpoint", "add", name, "--alerts", "--format", name, "--url", chat, "--allow-private")
        repository, visitor = Repository(keyless, "app"), Visitor(keyless)
        secrets["next"] = fail_deliveries(installation, destinations, Clone(files / "clone", repository.remote))
        cert, key = certificate(files, "client")
        mutual = [f"--url=https://127.0.0.1:{keyed.port}/", f"--client-cert-file={cert}", f"--client-key-file={key}"]
        keyless("endpoint", "add", "mutual", "--aggregate=none", "--allow-private", *mutual)
        secrets["client key"] = key.read_text().splitlines()[1][40:]
        secrets |= {"admin": visitor.token, "session": visitor.cookie.split("=")[1]}
        secrets["remote"] = re.split("[:@]", repository.remote)[2]
        (files / "token").write_text(secrets["remote"])
        follow = [f"{link.url}/team/app.git", "--name=mirror", "--allow-private", f"--token-file={files}/token"]
        secrets["hook"] = keyless("repo", "follow", *follow)["hook_secret"]
        secrets["remote basic"] = base64.b64encode(f"x-access-token:{secrets['remote']}".encode()).decode()[20:]
        (files / "token").write_text(forge.token)
        add = ["acme", "--kind=github", f"--url={forge.url}", "--org=acme", f"--token-file={files}/token"]
        secrets |= {"forge": forge.token, "forge hook": keyless("forge", "add", *add)["hook_secret"]}
        assert all(secrets[name] in installation.dump() for name in ("remote", "template", "forge"))

        for change in ("status", "encrypt"):
            keyed("key", change)
            assert keyed("forge", "sync", "acme")["status"] == "healthy"
            visitor.seen[f"fetch after {change}"] = "".join(fail_fetches(keyed, link))
            for name in ("e-500", "template"):
                keyed("dlq", "replay", "--endpoint", name)
            fail_requests(visitor, destinations)
            fail_statement(installation, visitor)
            visitor.read_api()
            # The dashboard shows the same views as the API, so one pass over it is enough.
            if change == "status":
                visitor.read_dashboard()
            assert visitor.request("/metrics")[0] == 200
        wait_for("the alerts", lambda: all(kind in str(alerts) for kind in ("dead_letters", "remote_rejected")))
        places = {"dump": installation.dump(), "alerts": str(alerts)}
        places["database failures"] = "".join(fail_database(installation, config, visitor))

    for prefix in ("/api/v1/deliveries/", "/-/deliveries/"):
        assert any("x-gitlab-token: ***" in text for path, text in visitor.seen.items() if path.startswith(prefix))
    places |= {"log": log.read_text(), "postgres.log": (installation.data / "postgres.log").read_text()}
    assert "DEBUG" in places["log"] and "violates check constraint" in places["postgres.log"]
    assert "endpoint.create" in visitor.seen["/api/v1/audit"] and "dead_letters" in visitor.seen["/api/v1/alerts"]
    assert_absent(secrets, visitor.seen | places)
