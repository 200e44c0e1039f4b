"""The SQL in the guides works for an administrator who is no superuser, as on a managed PostgreSQL 18."""

import os
import re
import shutil
import tempfile
from pathlib import Path

import pytest
from harness.processes import environment, free_port, installed, run, server, wait_for
from harness.surehook import Surehook

pytestmark = pytest.mark.setup_sql

GUIDES = Path(__file__).parents[2] / "docs/guides"


class Cluster:
    def __init__(self, port):
        self.port = port

    def url(self, role, database):
        return f"postgres://{role}@127.0.0.1:{self.port}/{database}"

    def sql(self, role, database, script, status=0):
        command = [installed("new_postgres") / "psql", "-XAtq", "-vON_ERROR_STOP=1", "-d", self.url(role, database)]
        return run(command, status, input=script)

    def surehook(self, database, *options):
        return Surehook([os.environ["SUREHOOK_BINARY"], "--database-url", self.url("surehook", database), *options], 0)


@pytest.fixture
def cluster(tmp_path):
    programs, port, log = installed("new_postgres"), free_port(), tmp_path / "log"
    with tempfile.TemporaryDirectory(prefix="surehook-setup.", dir="/var/tmp") as data:
        options = {"cwd": "/", "env": environment()}
        if os.getuid() == 0:
            shutil.chown(data, "nobody")
            options["user"] = "nobody"
        run([programs / "initdb", "-D", data, "-U", "postgres", "--auth=trust", "--no-sync"], **options)
        settings = ["-h", "127.0.0.1", "-p", str(port), "-k", "", "-F"]
        with server([programs / "postgres", "-D", data, *settings], port, log, **options):
            wait_for("PostgreSQL to start", lambda: "ready to accept" in log.read_text())
            started = Cluster(port)
            assert started.sql("postgres", "postgres", "SHOW server_version").startswith("18.")
            started.sql("postgres", "postgres", "CREATE ROLE admin LOGIN CREATEROLE CREATEDB")
            yield started


def blocks(guide):
    return re.findall(r"```sql\n(.*?)```", (GUIDES / guide).read_text(encoding="utf-8"), re.DOTALL)


def test_a_database_of_its_own(cluster):
    cluster.sql("admin", "postgres", blocks("databases.md")[0])
    cluster.surehook("surehook")("migrate")
    assert cluster.sql("surehook", "surehook", "SELECT count(*) FROM outbox_events") == "0"


def test_a_schema_in_the_database_of_an_application(cluster):
    install, grant, publish, casts = blocks("outbox.md")[:4]
    cluster.sql("admin", "postgres", "CREATE ROLE shop LOGIN; CREATE DATABASE shop")
    orders = """CREATE TABLE orders (id integer, state text, details json);
        INSERT INTO orders VALUES (17, 'new', '{"item": "teapot"}'); GRANT ALL ON orders TO shop"""
    cluster.sql("admin", "shop", orders)

    cluster.sql("admin", "shop", install)
    cluster.surehook("shop", "--schema", "surehook")("migrate")
    cluster.sql("surehook", "shop", grant)
    for role, status in (("surehook", 0), ("admin", 3), ("shop", 3)):
        cluster.sql(role, "shop", "SELECT url FROM surehook.endpoints", status)
    cluster.sql("shop", "shop", publish + casts)
    for column in ("id", "details"):
        cluster.sql("shop", "shop", casts.replace(f"{column}::text", column), status=3)
    staged = cluster.sql("surehook", "shop", "SELECT aggregate_id FROM outbox_staged_events ORDER BY 1")
    assert staged.split() == ["17", "order-17"]

    cluster.sql("admin", "shop", "CREATE ROLE backup LOGIN; GRANT SELECT ON orders TO backup")
    dump = [installed("new_postgres") / "pg_dump", "-d", cluster.url("backup", "shop")]
    run(dump, status=1)
    assert "order-17" not in run([*dump, "-N", "surehook"])
    cluster.sql("admin", "shop", "GRANT surehook TO backup")
    assert "order-17" in run(dump)
