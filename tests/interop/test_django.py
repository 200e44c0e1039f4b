"""The Django example, and the guide that consists of its API calls, against a worker with the guide's privileges."""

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
            assert "Enter a complete http or https URL" in ada.submit("/url", url=invalid), invalid
        assert "whsec_" in ada.submit("/url", url=gone_url)
        assert "whsec_" in bob.submit("/url", url=bob_url)
        ada.submit("/orders", number="1")
        bob.submit("/orders", number="1")
        bob.wait_for_log([("customer-2/order-1", "delivered")])

        wait_for("the email", lambda: "Subject: Your webhooks are disabled" in log.read_text())
        assert "Enable and send missed events" in ada.submit("/orders", number="2")
        site.wait_for_fan_out()
        ada.wait_for_log([("customer-1/order-1", "pending")])

        assert "whsec_" not in ada.submit("/url", url=f"{ada_url}ada-hook")
        assert "Enable and send missed events" not in ada.submit("/enable")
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
        eve = Browser(port, "eve@example.com")
        eve.submit("/url", url="no URL")
        assert "Sign up" in eve.submit("/erase")


def test_the_calls_in_the_guide_run_unchanged(site: Site) -> None:
    guide = "docs/guides/customers.md"
    _, set_up, register, show_log, enable, erase = blocks(guide, "sh")
    [publish], [documented_notice] = blocks(guide, "sql"), map(json.loads, blocks(guide, "json"))
    assert [block.count('api "$') for block in (register, enable, erase)] == [1, 1, 1]
    customer_port = free_port()

    with recorder() as (notices_url, notices):
        site.shell(f"server=http://127.0.0.1:{site.port} allow_private=true")
        site.shell(f"notices_url={notices_url} customer_url=http://127.0.0.1:{customer_port}/")
        assert site.shell(set_up).startswith("whsec_")
        assert site.shell(register).startswith("whsec_")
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
        assert [request.payload["order"] for request in requests] == [17, 18]

        purge = json.loads(site.shell(erase))
        state = f'api "$admin" GET jobs/{purge["job_id"]} | jq -r .state'
        wait_for("the purge", lambda: site.shell(state) == "done")
        assert site.as_surehook("SELECT count(*), count(payload) FROM outbox_published_events") == "2|0"
