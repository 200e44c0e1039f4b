"""TLS, the connection limit, the metrics listener, the outbound proxy and allowed ranges."""

import base64
import json
import resource
import socket
import ssl
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from harness.api import Api
from harness.history import Clone
from harness.network import certificate, execute, fetch, tunneling_proxy
from harness.processes import TIMEOUT_S, environment, free_port, run, wait_for
from harness.surehook import Repository, start
from harness.web import recorder

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def exposed(tmp_path_factory):
    """A server with TLS, a metrics listener and an outbound proxy."""
    directory = tmp_path_factory.mktemp("exposed")
    cert, key = certificate(directory, "first")
    config, log, metrics = directory / "surehook.toml", directory / "log", free_port()
    with tunneling_proxy() as proxy:
        config.write_text(f'metrics.endpoints_max = 1\noutbound.proxy = "http://bot:hunter%402@127.0.0.1:{proxy.port}"')
        options = [f"--config={config}", f"--tls-cert={cert}", f"--tls-key={key}", f"--metrics-listen={metrics}"]
        with start(log, *options) as surehook:
            surehook("endpoint", "add", "oldest", "--repo=*", f"--url=http://127.0.0.1:{proxy.port}", "--allow-private")
            surehook("endpoint", "pause", "oldest")
            yield SimpleNamespace(surehook=surehook, cert=cert, key=key, log=log, metrics=metrics, proxy=proxy)


def push_over_tls(exposed, repository, directory):
    clone = Clone(directory / "clone")
    clone.commit("First", "file")
    clone.git("-c", f"http.sslCAInfo={exposed.cert}", "push", repository.remote.replace("http:", "https:"), "main")


def findings_about(surehook, endpoint):
    return [each for each in surehook("doctor")["findings"] if f"endpoint {endpoint} " in each["found"]]


def test_a_renewed_certificate_is_served_once_its_key_matches(exposed, tmp_path):
    port, (cert, key) = exposed.surehook.port, certificate(tmp_path, "second")
    assert exposed.surehook("repo", "create", "tls")["clone_url"] == f"https://127.0.0.1:{port}/tls.git"
    old = tmp_path / "old.crt"
    old.write_bytes(exposed.cert.read_bytes())
    cert.replace(exposed.cert)
    wait_for("the mismatch", lambda: "cannot reload the TLS certificate" in exposed.log.read_text())
    assert fetch(port, "/healthz", trust=old).status == 200
    mismatched = [f"--tls-cert={exposed.cert}", f"--tls-key={exposed.key}"]
    run([*exposed.surehook.command, "serve", "--listen=0", *mismatched], status=1)

    key.replace(exposed.key)
    wait_for("the reload", lambda: "reloaded the TLS certificate" in exposed.log.read_text())
    assert fetch(port, "/healthz", trust=exposed.cert).status == 200
    with pytest.raises(ssl.SSLCertVerificationError):
        fetch(port, "/healthz", trust=old)


def test_metrics_are_separate_and_bounded(exposed, tmp_path):
    surehook = exposed.surehook
    repository = Repository(surehook, "measured")
    push_over_tls(exposed, repository, tmp_path)
    repository.add_endpoint(f"http://127.0.0.1:{exposed.proxy.port}", "native")
    assert fetch(surehook.port, "/metrics", trust=exposed.cert).status == 404
    assert fetch(exposed.metrics, "/api/v1/openapi.json").status == 404
    page = fetch(exposed.metrics, "/metrics").text
    pending = surehook("endpoint", "show", "oldest")["pending"]
    assert pending > 0 and f'surehook_endpoint_pending{{endpoint="oldest"}} {pending}\n' in page
    assert 'surehook_endpoint_paused{endpoint="oldest"} 1\n' in page and "measured" not in page
    assert f"surehook_endpoints_omitted {len(surehook('endpoint', 'list')) - 1}\n" in page


def test_the_proxy_gets_only_checked_addresses_and_is_never_bypassed(exposed, tmp_path):
    surehook, proxy = exposed.surehook, exposed.proxy
    repository = Repository(surehook, "proxied")
    with recorder() as (url, received):
        port = urlsplit(url).port
        target = ["--repo=team/proxied", f"--url=http://localhost:{port}/", "--allow-range=127.0.0.1,::1"]
        surehook("endpoint", "add", "proxied", *target)
        push_over_tls(exposed, repository, tmp_path)
        error = wait_for("a refusal", lambda: surehook("endpoint", "show", "proxied")["last_error"])
        assert f"proxy http://127.0.0.1:{proxy.port}/ refused" in error and "HTTP 403" in error and not received
        [delivery] = surehook("delivery", "list", "--endpoint=proxied")
        assert "outbound.proxy" in run([*surehook.command, "delivery", "explain", delivery["delivery_id"]])
        [finding] = findings_about(surehook, "proxied")
        assert "outbound proxy" in finding["found"] and "allows CONNECT" in finding["advice"]
        assert "Correct the receiver" not in finding["advice"]

        proxy.target = port
        repository.assert_published(1)
        assert findings_about(surehook, "proxied") == []
    assert {destination for destination, _ in proxy.requests} <= {f"127.0.0.1:{port}", f"[::1]:{port}"}
    assert proxy.requests[-1][1] == "Basic " + base64.b64encode(b"bot:hunter@2").decode()
    assert received[0].headers["host"] == f"localhost:{port}" and "proxy-authorization" not in received[0].headers
    assert "hunter" not in error + exposed.log.read_text()


def test_https_is_verified_through_the_tunnel(exposed):
    surehook = exposed.surehook
    url = f"https://127.0.0.1:{surehook.port}/healthz"
    Repository(surehook, "tunneled").add_endpoint(url, "native", "--accept-status=405")
    with tunneling_proxy() as proxy:
        probe = [*surehook.command, "endpoint", "test", "tunneled", "--json"]
        env = environment(SUREHOOK_PROXY=f"http://127.0.0.1:{proxy.port}")
        assert "outbound.proxy" in json.loads(run(probe, 1, env=env))["hint"]
        proxy.target = surehook.port
        assert "certificate" in json.loads(run(probe, 1, env=env))["attempts"][0]["error"]
        surehook("endpoint", "set", "tunneled", f"--ca-file={exposed.cert}")
        run(probe, env=env)
        assert len(proxy.requests) == 3


def test_a_client_certificate_is_presented_through_the_tunnel(surehook, repository, tmp_path):
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response(204)
            self.end_headers()

    (server_cert, server_key), (cert, key) = certificate(tmp_path, "server"), certificate(tmp_path, "client")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server_cert, server_key)
    context.load_verify_locations(cert)
    context.verify_mode = ssl.CERT_REQUIRED
    with HTTPServer(("127.0.0.1", 0), Handler) as server, tunneling_proxy() as proxy:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        proxy.target = server.server_port
        repository.add_endpoint(f"https://127.0.0.1:{server.server_port}/", "native", f"--ca-file={server_cert}")
        env = environment(SUREHOOK_PROXY=f"http://127.0.0.1:{proxy.port}")
        for options, status in (
            (["--no-client-cert"], 1),
            ([f"--client-cert-file={cert}", f"--client-key-file={key}"], 0),
        ):
            surehook("endpoint", "set", repository.name, *options)
            threading.Thread(target=server.handle_request, daemon=True).start()
            run([*surehook.command, "endpoint", "test", repository.name], status, env=env)
        assert len(proxy.requests) == 2


def test_allowed_ranges_are_checked_on_save_and_on_connect(surehook, repository):
    api, name = Api.admin(surehook), repository.name
    with recorder() as (url, received), tunneling_proxy() as proxy:
        repository.add_endpoint(url, "native")
        for ranges in (["10.0.0.0/8"], ["127.0.0.1/8"], ["loopback"]):
            api.send("PATCH", f"/endpoints/{name}", {"allowed_ranges": ranges}).assert_problem(422)
        narrowed = surehook("endpoint", "set", name, "--allow-range=127.0.0.1")
        assert (narrowed["allow_private"], narrowed["allowed_ranges"]) == (False, ["127.0.0.1/32"])
        surehook("endpoint", "set", name, "--max-attempts=2")
        surehook("endpoint", "test", name)

        # This stands in for a name whose address has changed since it was saved.
        execute(surehook, f"UPDATE endpoints SET allowed_ranges = '{{10.0.0.0/8}}' WHERE name = '{name}'")
        for via in ("", f"http://127.0.0.1:{proxy.port}"):
            report = run(
                [*surehook.command, "endpoint", "test", name, "--json"], 1, env=environment(SUREHOOK_PROXY=via)
            )
            assert "not a public address" in report
        assert len(received) == 1 and not proxy.requests


def test_idle_connections_block_no_push_and_the_oldest_are_closed(surehook, tmp_path):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2048), hard))
    clone = Clone(tmp_path / "clone", Repository(surehook, "crowded").remote)
    with ExitStack() as stack:
        idle = []
        for total in (1000, 1200):
            while len(idle) < total:
                idle.append(stack.enter_context(socket.create_connection(("127.0.0.1", surehook.port), TIMEOUT_S)))
                idle[-1].sendall(b"GET /healthz HTTP/1.1\r\n" if len(idle) % 2 else b"")
            clone.commit(f"Beside {total} connections", "file")
            clone.push("update")
        assert 1000 <= sum(map(is_open, idle)) <= 1024
        assert not is_open(idle[0]) and is_open(idle[-1])


def is_open(connection):
    connection.setblocking(False)
    try:
        return bool(connection.recv(1))
    except OSError as error:
        return isinstance(error, BlockingIOError)
