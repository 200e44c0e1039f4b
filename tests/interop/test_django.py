"""The Django example, and the guide that consists of its API calls, against a worker with the guide's privileges."""

import base64
import hmac
import http.cookiejar
import itertools
import json
import os
import re
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness.processes import TIMEOUT_S, environment, free_port, installed, run, server, wait_for
from harness.surehook import Surehook
from harness.web import Request, recorder

pytestmark = pytest.mark.django

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/django"
NUMBERS = itertools.count(1)
# Customers can enter only public URLs. Each is replaced by a recorder's before anything is sent.
PUBLIC_URL = "https://example.invalid/"


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL)


def sql(url: str, script: str) -> str:
    return run(["psql", "-XAtq", "-vON_ERROR_STOP=1", "-d", url], input=script)


@dataclass
class Site:
    """An application's database with a running worker, and the shell of a reader who has set it up."""

    variables: dict[str, str]
    directory: Path
    port: int

    def shell(self, script: str) -> str:
        """Runs a script, which sees the variables and functions of the earlier ones."""
        state = self.directory / "state"
        state.touch()
        script = f"source {state}\nset -a\n{script}\n{{ export -p; declare -f; }} >{state}"
        return run(["bash", "-euo", "pipefail", "-c", script], env=self.variables, cwd=EXAMPLE)

    def as_surehook(self, script: str) -> str:
        return sql(self.variables["SUREHOOK_DATABASE_URL"], f"SET search_path = surehook; {script}")

    def wait_for_fan_out(self) -> None:
        wait_for("the fan-out", lambda: self.as_surehook("SELECT count(*) FROM outbox_staged_events") == "0")

    def point_at(self, endpoint: str, url: str) -> None:
        self.shell(f"surehook endpoint set {endpoint} --url {url} --allow-private")

    def dump(self) -> str:
        return run(["pg_dump", "--data-only", "--schema=surehook", self.variables["SUREHOOK_DATABASE_URL"]])


@pytest.fixture
def site(surehook: Surehook, tmp_path: Path) -> Iterator[Site]:
    binary, _, data = surehook.command
    socket = urllib.parse.quote((Path(data) / "postgres.socket").read_text().strip(), safe="")
    # Other tests use this cluster too.
    number = next(NUMBERS)
    shop, worker = f"shop_{number}", f"worker_{number}"

    def url(role: str, database: str = shop) -> str:
        return f"postgres://{role}@/{database}?host={socket}"

    sql(url("surehook", "postgres"), f"CREATE ROLE {shop} LOGIN CREATEDB; CREATE DATABASE {shop} OWNER {shop}")
    sql(url("surehook"), f"CREATE ROLE {worker} LOGIN; CREATE SCHEMA surehook AUTHORIZATION {worker}")
    (tmp_path / "surehook").symlink_to(binary)
    variables = environment(
        PATH=f"{tmp_path}:{installed('django')}:{os.environ['PATH']}",
        HOME=str(tmp_path),
        PYTHONDONTWRITEBYTECODE="1",
        PYTHONUNBUFFERED="1",
        DATABASE_URL=url(shop),
        SUREHOOK_DATABASE_URL=url(worker),
        SUREHOOK_SCHEMA="surehook",
    )
    run([binary, "migrate"], env=variables)
    sql(url(worker), blocks("docs/guides/outbox.md", "sql")[1].replace("TO shop", f"TO {shop}"))
    port = free_port()
    with server([binary, "worker", f"--listen=127.0.0.1:{port}"], port, tmp_path / "worker.log", env=variables):
        yield Site(variables, tmp_path, port)


class Browser:
    """One customer's session."""

    def __init__(self, port: int, email: str) -> None:
        self.url = f"http://127.0.0.1:{port}"
        self.cookies = http.cookiejar.CookieJar()
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(self.cookies))
        self.opener = urllib.request.build_opener(*handlers)
        assert "Sign up" in self.page()
        assert email in self.submit("/sign-up", email=email)

    def page(self, path: str = "/", data: bytes | None = None) -> str:
        try:
            with self.opener.open(self.url + path, data, TIMEOUT_S) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            assert error.code == 400, f"{path} responded with {error.code}; see django.log"
            return error.read().decode()

    def submit(self, path: str, **fields: str) -> str:
        [token] = [cookie.value for cookie in self.cookies if cookie.name == "csrftoken"]
        return self.page(path, urllib.parse.urlencode({**fields, "csrfmiddlewaretoken": token}).encode())

    def add_endpoint(self, name: str) -> tuple[str, str]:
        """Returns its id and its secret."""
        page = self.submit("/endpoints", name=name, url=PUBLIC_URL)
        [endpoint_id] = re.findall(rf'<h2>{name}\.\w+</h2>\s*<form method="post" action="/endpoints/([^/]+)/', page)
        return endpoint_id, secret_in(page)

    def wait_for_log(self, expected: list[tuple[str, str]]) -> None:
        """Waits until the page lists exactly these aggregates and statuses."""
        row = r"<td>(customer-\d+/order-\d+)</td>\s*<td>(\w+)</td>"
        wait_for(f"the log {expected}", lambda: sorted(re.findall(row, self.page())) == expected)


@contextmanager
def running_shop(site: Site) -> Iterator[tuple[int, Path]]:
    """Follows the example's README. Yields the port, and the log that has the emails."""
    port, log = free_port(), site.directory / "django.log"
    *setup, start = blocks("examples/django/README.md", "sh")[1].replace(":8000", f":{port}").splitlines()
    site.shell("\n".join([*setup, f"SHOP_API_URL=http://127.0.0.1:{site.port}/api/v1"]))
    command = ["bash", "-c", f"source {site.directory}/state; exec {start}"]
    with server(command, port, log, env=site.variables, cwd=EXAMPLE):
        yield port, log


def secret_in(page: str) -> str:
    [secret] = re.findall(r"<code>(whsec_\S+)</code>", page)
    return str(secret)


def verifies(request: Request, secret: str) -> bool:
    signed = f"{request.headers['webhook-id']}.{request.headers['webhook-timestamp']}.".encode() + request.body
    digest = hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), signed, "sha256")
    return base64.b64encode(digest).decode() in request.headers["webhook-signature"]


def orders(requests: list[Request]) -> list[int]:
    return sorted(request.payload["order"] for request in requests)


def test_the_tests_of_the_example_pass_and_leave_the_real_database_alone(site: Site) -> None:
    sql(site.variables["DATABASE_URL"], "SELECT surehook.outbox_publish('order.placed', 'real', '{}')")
    site.shell("python manage.py makemigrations --check --dry-run")
    output = site.shell("python manage.py test --parallel 2 2>&1")
    assert re.search(r"Ran \d\d tests.*\n+OK\n", output), output
    assert site.as_surehook("SELECT aggregate_id FROM outbox_published_events") == "real"


def test_a_customer_of_the_example_from_sign_up_to_erasure(site: Site) -> None:
    with (
        running_shop(site) as (port, log),
        recorder(status=410) as (gone_url, _),
        recorder() as (ada_url, ada_requests),
        recorder() as (bob_url, bob_requests),
    ):
        ada, bob = Browser(port, "ada@example.com"), Browser(port, "bob@example.com")
        for invalid in ("", "no URL", "subscriber:cache"):
            assert 'role="alert">url: ' in ada.submit("/endpoints", name="erp", url=invalid), invalid
        assert "Enter a URL with a public address" in ada.submit("/endpoints", name="erp", url=gone_url)
        (ada_id, _), (bob_id, _) = ada.add_endpoint("erp"), bob.add_endpoint("erp")
        assert f'value="{PUBLIC_URL}v2"' in ada.submit(f"/endpoints/{ada_id}/url", url=f"{PUBLIC_URL}v2")
        site.point_at(ada_id, gone_url)
        site.point_at(bob_id, bob_url)
        ada.submit("/orders", number="1")
        bob.submit("/orders", number="1")
        bob.wait_for_log([("customer-2/order-1", "delivered")])

        wait_for("the email", lambda: "Subject: Your webhooks are disabled" in log.read_text())
        assert "Enable and send missed events" in ada.submit("/orders", number="2")
        site.wait_for_fan_out()
        ada.wait_for_log([("customer-1/order-1", "pending")])

        site.point_at(ada_id, f"{ada_url}ada-hook")
        assert "Enable and send missed events" not in ada.submit(f"/endpoints/{ada_id}/resume")
        ada.wait_for_log([("customer-1/order-1", "delivered"), ("customer-1/order-2", "delivered")])
        wait_for("the second email", lambda: "Subject: Your webhooks work again" in log.read_text())
        assert (orders(ada_requests), orders(bob_requests)) == ([1, 2], [1])
        assert set(re.findall(r"^To: (.*)", log.read_text(), re.MULTILINE)) == {"ada@example.com"}

        assert "ada-hook" in site.dump()
        assert "Sign up" in ada.submit("/erase")
        payloads = "SELECT aggregate_id FROM outbox_published_events WHERE payload IS NOT NULL"
        wait_for("the purge", lambda: site.as_surehook(payloads) == "customer-2/order-1")
        wait_for("the URL's erasure", lambda: "ada-hook" not in site.dump())
        assert site.as_surehook("SELECT owner FROM tokens WHERE revoked_at IS NOT NULL") == "customer-1"
        bob.wait_for_log([("customer-2/order-1", "delivered")])

        # This customer has a token but no endpoint.
        assert "Sign up" in Browser(port, "eve@example.com").submit("/erase")


def test_a_customer_of_the_example_has_several_endpoints_retries_and_rotates(site: Site) -> None:
    with running_shop(site) as (port, _), recorder() as (erp_url, erp_requests), recorder() as (crm_url, crm_requests):
        ada, bob = Browser(port, "ada@example.com"), Browser(port, "bob@example.com")
        (erp, old_secret), (crm, _) = ada.add_endpoint("erp"), ada.add_endpoint("crm")
        site.point_at(erp, erp_url)
        site.point_at(crm, crm_url)
        order = "customer-1/order-1"
        assert ">Resume<" in ada.submit(f"/endpoints/{crm}/pause")
        ada.submit("/orders", number="1")
        ada.wait_for_log([(order, "delivered"), (order, "pending")])
        ada.submit(f"/endpoints/{crm}/resume")
        ada.wait_for_log([(order, "delivered")] * 2)

        ada.submit(f"/endpoints/{erp}/rotate")
        question = ada.submit(f"/endpoints/{erp}/rotate")
        assert "Finish the rotation" in question and "whsec_" not in question
        page = ada.submit(f"/endpoints/{erp}/replace-secret")
        assert "no longer signs" in page
        assert re.search(r"The old secret also signs until \d{4}-", page)
        secrets = (old_secret, secret_in(page))
        retry = f"/deliveries/{erp_requests[0].headers['webhook-id']}/retry"
        assert "There is no delivery" in bob.submit(retry)
        assert "There is no endpoint" in bob.submit(f"/endpoints/{erp}/remove")
        ada.submit(retry)
        wait_for("the retry", lambda: orders(erp_requests) == [1, 1])
        assert [verifies(erp_requests[-1], secret) for secret in secrets] == [True, True]

        assert "The old secret also signs" not in ada.submit(f"/endpoints/{erp}/finish-rotation")
        assert "The test was accepted" in ada.submit(f"/endpoints/{erp}/test")
        assert [verifies(erp_requests[-1], secret) for secret in secrets] == [False, True]
        assert f"/endpoints/{crm}/" not in ada.submit(f"/endpoints/{crm}/remove")
        assert orders(crm_requests) == [1]


def test_the_calls_in_the_guide_run_unchanged(site: Site) -> None:
    guide = "docs/guides/customers.md"
    _, set_up, register, show_log, retry, rotate, enable, stop, end_stop, erase = blocks(guide, "sh")
    [publish], [documented_notice] = blocks(guide, "sql"), map(json.loads, blocks(guide, "json"))
    assert not any('"$admin"' in block for block in (show_log, retry, rotate, enable))
    customer_port = free_port()

    with recorder() as (notices_url, notices):
        site.shell(f"server=http://127.0.0.1:{site.port} allow_private=true")
        site.shell(f"notices_url={notices_url} customer_url={PUBLIC_URL}")
        assert site.shell(set_up).startswith("whsec_")
        assert site.shell(register).startswith("whsec_")
        site.point_at("$endpoint", f"http://127.0.0.1:{customer_port}/")
        with recorder(customer_port, status=410):
            sql(site.variables["DATABASE_URL"], publish)
            wait_for("the notice", lambda: notices)
        assert documented_notice | {"message": notices[0].payload["message"]} == {
            field: notices[0].payload[field] for field in documented_notice
        }
        sql(site.variables["DATABASE_URL"], publish.replace(": 17", ": 18"))
        site.wait_for_fan_out()

        with recorder(customer_port) as (_, requests):
            assert site.shell(enable).split()[0] == "active"
            wait_for("both deliveries", lambda: site.shell(show_log).count('"status":"published"') == 2)
            site.shell(retry)
            wait_for("the retry", lambda: len(requests) == 3)
        assert [request.payload["order"] for request in requests] == [17, 18, 18]
        assert None not in json.loads(site.shell(rotate)).values()
        assert [site.shell(stop), site.shell(end_stop)] == ["operator", "active"]

        purge = json.loads(site.shell(erase))
        state = f'api "$admin" GET jobs/{purge["job_id"]} | jq -r .state'
        wait_for("the purge", lambda: site.shell(state) == "done")
        assert site.as_surehook("SELECT count(*), count(payload) FROM outbox_published_events") == "2|0"
