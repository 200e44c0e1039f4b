"""Moves an embedded cluster with unfinished work to PostgreSQL 18, with the commands in docs/guides/upgrading.md."""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness.account import Site, account_directory, create_machine
from harness.history import Clone
from harness.installation import signature, stderr_of
from harness.processes import environment, free_port, installed, run, wait_for
from harness.surehook import SECRET, Surehook
from harness.web import recorder

pytestmark = pytest.mark.postgres_upgrade
MANUAL = Path(__file__).parents[2] / "docs/guides/upgrading.md"


def upgrade(site, status=0, **overrides):
    section = MANUAL.read_text().split("## PostgreSQL 15 to 18")[1]
    assignments, commands = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[:2]
    variables = {"data": str(site.data), "old": str(installed("old_postgres")), "new": str(installed("new_postgres"))}
    assert re.findall(r"(\w+)=", assignments) == list(variables)
    return run(["sh", "-c", commands], status, env=environment(**variables | overrides))


def version(site):
    return int((site.data / "postgres/PG_VERSION").read_text())


class Workload:
    """Leaves dead letters, pending deliveries, staged events, encrypted secrets and builds in a stopped cluster."""

    def __init__(self, site, service, url, requests):
        self.site, self.service, self.url, self.requests = site, service, url, requests
        self.receiver = Surehook(service.command, free_port())
        self.clone = Clone(site.files / "clone")
        site.use_key(site.key)
        with self.receiving():
            with site.running(service, "serve"):
                self.push_and_hold()
            for number in range(3):
                site.sql(f"SELECT outbox_publish('order', 'shop', '{number}')")
            assert site.sql("SELECT count(*) FROM outbox_staged_events") == "3"
            assert site.sql("SELECT count(secret) FROM endpoints") == "0"

    def push_and_hold(self):
        site, surehook = self.site, self.site.root
        surehook("repo", "create", "app")
        self.add_endpoint("orders", f"{self.url}orders", "--repo=*", "--event-type=order")
        self.add_endpoint("builds", f"http://127.0.0.1:{self.receiver.port}/", "--repo=app")
        with recorder(status=400) as (rejecting, _):
            for name, url in {"live": self.url, "pending": self.url, "busy": self.url, "dead": rejecting}.items():
                self.add_endpoint(name, url + name, "--repo=app", "--max-attempts=1")
            for name in ("pending", "busy"):
                surehook("endpoint", "pause", name)
            self.commits = [site.push(self.clone, "app") for _ in range(3)]
            wait_for("dead letters", lambda: len(surehook("dlq", "list")) == 3)
        self.wait_until_sent(site, "live", "builds")
        self.assert_built()

    def add_endpoint(self, name, url, *options):
        self.site.root("endpoint", "add", name, "--url", url, "--secret", SECRET, "--allow-private", *options)

    @contextmanager
    def receiving(self):
        with self.site.running(self.receiver, "receive", "--secret", SECRET, "--exec", "echo built $SUREHOOK_BUILD"):
            yield

    def wait_until_sent(self, site, *endpoints):
        pending = ["delivery", "list", "--state=pending", "--endpoint"]
        wait_for("deliveries", lambda: not any(site.root(*pending, name) for name in endpoints))

    def received(self, endpoint):
        return [request.payload for request in self.requests if request.path == f"/{endpoint}"]

    def assert_built(self):
        expected = [0] * len(self.commits)
        wait_for("builds", lambda: [build["exit_code"] for build in self.site.root("receive", "list")] == expected)
        assert "built 1" in run([*self.site.root.command, "receive", "log", "1"])

    def assert_everything_arrives(self, site: Site, outdated: int = 0, epochs: int = 1) -> None:
        """A restore turns the `outdated` oldest of the pending pushes into dead letters, and starts an epoch."""
        wait_for("outdated pushes", lambda: len(site.root("dlq", "list", "--endpoint=pending")) == outdated)
        site.root("endpoint", "resume", "pending")
        site.root("endpoint", "set", "dead", "--url", f"{self.url}dead")
        site.root("dlq", "replay", "--endpoint=dead")
        self.commits.append(site.push(self.clone, "app"))
        site.sql("SELECT outbox_publish('order', 'shop', '3')")
        wait_for("the last order", lambda: 3 in self.received("orders"))
        self.wait_until_sent(site, "live", "pending", "dead", "orders")
        assert self.received("orders") == [0, 1, 2, 3]
        for endpoint in ("live", "pending", "dead"):
            pushes = self.received(endpoint)
            expected = list(enumerate(self.commits, 1))[outdated if endpoint == "pending" else 0 :]
            assert [(push["sequence"], push["after"]) for push in pushes] == expected
            assert len({push["sequence_epoch"] for push in pushes}) == epochs
        assert all(request.headers["x-signature"] == signature(SECRET, request.body) for request in self.requests)

    def assert_conflicts_are_not_duplicates(self):
        with recorder(status=409) as (url, _):
            self.site.root("endpoint", "set", "busy", "--url", url)
            self.site.root("endpoint", "resume", "busy")
            self.wait_until_sent(self.site, "busy")
        assert len(self.site.root("dlq", "list", "--endpoint=busy")) == len(self.commits)


@pytest.fixture
def workload(request, monkeypatch):
    with create_machine() as machine, recorder() as (url, requests):
        as_root = getattr(request, "param", None) == "root"
        site = Site(machine, machine / "data" if as_root else account_directory(machine / "data"))
        created = Workload(site, site.root if as_root else site.account, url, requests)
        assert version(site) < 18
        monkeypatch.setenv("PATH", str(installed("new_postgres")), prepend=os.pathsep)
        yield created


@pytest.mark.parametrize("workload", ["account", "root"], indirect=True)
def test_the_documented_procedure(workload):
    site, old = workload.site, version(workload.site)
    with workload.receiving():
        assert site.sql("SHOW server_version").startswith(f"{old}.")
        assert upgrade(site, 1) == "Stop surehook first."
    with ThreadPoolExecutor() as pool:
        running = pool.submit(upgrade, site)
        wait_for("the upgrade to start", lambda: running.done() or (site.data / "postgres.upgrade").exists())
        assert [repository["name"] for repository in site.root("repo", "list")] == ["app"]
        running.result()
    with workload.receiving(), site.running(workload.service, "serve"):
        assert site.sql("SHOW server_version").startswith("18.")
        assert site.sql("SHOW max_connections") == "200"
        workload.assert_everything_arrives(site)
        site.root(
            "delivery", "redeliver", site.root("delivery", "list", "--endpoint=builds")[-1]["delivery_id"], "--force"
        )
        workload.wait_until_sent(site, "builds")
        workload.assert_built()
        # The alert about the replayed dead letters resolves in the background.
        wait_for("doctor to pass", lambda: subprocess.call([*site.root.command, "doctor"], env=environment()) == 0)
        workload.assert_conflicts_are_not_duplicates()


def test_a_failed_upgrade_keeps_the_old_cluster(workload):
    site, cluster = workload.site, workload.site.data / "postgres"
    upgrade(site, 1, old="/nonexistent")
    hide = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs none "$0"; exec "$@"', installed("old_postgres")]
    error = stderr_of(Surehook([*hide, *site.root.command], 0), "repo", "list")
    assert f"apt-get install postgresql-{version(site)}" in error
    assert "docs/guides/upgrading.md" in error

    # The state between the procedure's two renames.
    moved = cluster.rename(site.data / "postgres.old")
    for line in ("serve --listen=127.0.0.1:0", "repo list", "migrate", "receive list"):
        error = stderr_of(site.account, *line.split())
        assert f"move it back to {cluster}" in error
        assert "empty one" not in error
        assert not cluster.exists()
    assert "move it back" in run([*site.account.command, "doctor"], 1)
    moved.rename(cluster)
    with site.running(site.account, "serve"):
        workload.assert_everything_arrives(site)


def test_a_backup_restores_on_the_new_version(workload):
    machine = workload.site.data.parent
    assert stderr_of(workload.site.root, "backup", machine / "backup", status=0) == ""
    site = Site(machine, machine / "restored")
    site.use_key(workload.site.key)
    site.root("restore", machine / "backup", "--resume")
    assert version(site) == 18
    with site.running(site.account, "serve"):
        workload.assert_everything_arrives(site, outdated=2, epochs=2)
