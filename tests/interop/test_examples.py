"""The examples and the guide's calls publish with minimal privileges, and only when their transaction commits."""

import json
import re
from pathlib import Path
from urllib.parse import quote, unquote

import pytest
from harness.processes import environment, installed, run, server, wait_for
from harness.surehook import Surehook
from harness.web import Request, recorder

SETUP = Path(__file__).parents[2] / "examples" / "setup.sql"
GUIDE = Path(__file__).parents[2] / "docs/guides/outbox.md"
# `jsonb` would reorder these keys, and reject the NUL.
PAYLOAD = {"order": 17, "log": "a\0b :name %s $1 \\ é"}
ITEM = 'C:\\new "café" l\'été 100% $1 \U0001fad6\n'
EXAMPLES = [
    pytest.param("psycopg", ["bin/python", "place_order.py"], marks=pytest.mark.psycopg),
    pytest.param("pg", ["node", "place-order.js"], marks=pytest.mark.pg),
    pytest.param("pgx", ["./place-order"], marks=pytest.mark.pgx),
]


@pytest.fixture(scope="module")
def worker_log(tmp_path_factory):
    return tmp_path_factory.mktemp("worker") / "log"


@pytest.fixture(scope="module")
def shop(surehook, worker_log):
    """Follows examples/README.md in the server's cluster. Yields the application's URL and the received requests."""
    binary, _, data = surehook.command
    socket = quote((Path(data) / "postgres.socket").read_text().strip(), safe="")

    def url(role, database="shop"):
        return f"postgres://{role}@/{database}?host={socket}"

    psql = ["psql", "-X", "-vON_ERROR_STOP=1", "-d"]
    run([*psql, url("surehook", "postgres"), "-c", "CREATE DATABASE shop"])
    outbox = Surehook([binary, "--database-url", url("surehook"), "--schema", "surehook"], port=0)
    outbox("migrate")
    run([*psql, url("surehook"), "-f", SETUP])
    with recorder() as (hook, requests):
        types = ["--event-type=order.placed", "--event-type=OrderPaid"]
        outbox("endpoint", "add", "orders", "--repo=*", *types, "--url", hook, "--allow-private")
        with server([*outbox.command, "worker"], None, worker_log):
            yield url("shop"), requests


@pytest.mark.parametrize(("driver", "command"), EXAMPLES)
def test_only_the_committed_order_is_delivered(shop, driver, command):
    url, requests = shop
    requests.clear()
    options = {"cwd": installed(driver), "env": environment(DATABASE_URL=url)}
    event_id = run([*command, driver, ITEM], **options)
    run([*command, driver, "a duplicate order"], status=1, **options)
    # An aggregate's events arrive in order, so the rolled-back event would precede this marker.
    run(["psql", "-X", "-d", url, "-c", f"SELECT surehook.outbox_publish('order.placed', '{driver}', '0')"])
    wait_for("the marker", lambda: any(request.payload == 0 for request in requests))

    assert [request.payload for request in requests] == [{"order_id": driver, "item": ITEM}, 0]
    headers = [requests[0].headers[name] for name in ("x-event-id", "x-event-type", "x-aggregate-id")]
    assert headers == [event_id, "order.placed", driver]


def call_in_guide(language: str) -> str:
    (call,) = re.findall(rf"```{language}\n(.*?)\n```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)
    return call


@pytest.mark.sqlalchemy
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])
def test_the_guides_call_for_sqlalchemy(shop: tuple[str, list[Request]], driver: str) -> None:
    url, requests = shop
    requests.clear()
    url = url.replace("postgres:", f"postgresql+{driver}:")
    run(["bin/python", "publish.py", url, call_in_guide("python"), json.dumps(PAYLOAD)], cwd=installed("sqlalchemy"))
    wait_for("the webhook", lambda: requests)
    assert requests[0].body.decode() == json.dumps(PAYLOAD)


@pytest.mark.postgres_js
def test_the_guides_call_for_postgres_js(shop: tuple[str, list[Request]]) -> None:
    url, requests = shop
    requests.clear()
    script = f"""import postgres from "postgres";
        const sql = postgres({{ host: process.argv[1], user: "shop", database: "shop" }});
        const payload = {json.dumps(PAYLOAD)};
        {call_in_guide("js")}
        await sql.end();"""
    socket = unquote(url.partition("host=")[2])
    run(["node", "--input-type=module", "--eval", script, socket], cwd=installed("postgres_js"))
    wait_for("the webhook", lambda: requests)
    assert requests[0].body.decode() == json.dumps(PAYLOAD, ensure_ascii=False, separators=(",", ":"))


@pytest.mark.pg
def test_a_payload_that_is_encoded_twice_is_sent_with_one_warning(shop, worker_log):
    url, requests = shop
    for payload, warnings in [({"order": 17}, 0), ("[urgent] text", 0), ("17", 0), ('{"order":17}', 1), ("[17]", 1)]:
        requests.clear()
        publish = f"SELECT surehook.outbox_publish('order.placed', 'twice', '{json.dumps(payload)}')"
        run(["psql", "-X", "-d", url, "-c", publish])
        wait_for("the webhook", lambda: requests)
        assert requests[0].payload == payload
        wait_for("the log", lambda expected=warnings: worker_log.read_text().count("encoded twice") == expected)
