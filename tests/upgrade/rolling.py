"""Upgrades a server under load, as the manual describes: rolling.py RELEASED_BINARY NEW_BINARY

The released server keeps running while the new binary replaces its file, migrates the database and starts a standby.
It then stops, and the standby takes over. No request may fail, and no webhook may be lost or out of order.
Each open incident has one page and one resolve.
"""

import json
import re
import shutil
import signal
import sys
import threading
import time
from collections import Counter
from contextlib import contextmanager
from functools import partial

import forge
import formats
import incidents
import scenario_2
import scenario_3
import scenario_12
from installation import TIMEOUT_S, Installation, http, wait_for
from receiver import GIT_TOKEN, GIT_USER
from scenario import SERVE
from scenario_1 import add_endpoint
from scenario_10 import wait_for_deadline

ROUNDS_PER_PHASE = 8
# Keeps the cheapest clients from using all the CPU.
PAUSE_S = 0.1
# Every push to these has its own webhook. A fetch of the others can combine several.
LOCAL = ("ci/app", "imported", "watched/app")
FETCHED = ("mirror", "acme/app")
API_ROUTES = (*scenario_2.API_LISTS, *scenario_3.API_LISTS, "alerts", "endpoints", "events", "deliveries", "overview")
PAGES = (*scenario_2.PAGES, *scenario_3.PAGES)
TEMPLATE = '{% set push %}{"after": "{{ after }}"}{% endset %}{{ push | safe }}'
# These endpoints expect a build of each push to ci/app. The second has no URL.
CHECKING = ("template", "watching", "production")
# The `--send` of the deploy hooks of ci/app.
DEPLOY_HOOKS = {"staging": "latest", "production": "if-passed --expect-status ci/*"}


class Balancer:
    """Routes as the manual requires: Git to the server whose /readyz/git succeeds, and other requests to each in turn."""

    def __init__(self):
        self.lock = threading.Lock()
        self.addresses = []
        self.in_flight = Counter()
        self.turns = Counter()

    def add(self, address):
        with self.lock:
            self.addresses.append(address)

    def drain(self, address):
        with self.lock:
            self.addresses.remove(address)
        wait_for(f"the requests to {address} to finish", lambda: self.in_flight[address] == 0)

    @contextmanager
    def server(self, needs_git=False):
        address = wait_for("a server for the request", lambda: self.reserve(needs_git))
        try:
            yield address
        finally:
            with self.lock:
                self.in_flight[address] -= 1

    def reserve(self, needs_git):
        with self.lock:
            ready = [each for each in self.addresses if not needs_git or http(f"http://{each}/readyz/git")[0] == 200]
            if not ready:
                return None
            client = threading.get_ident()
            self.turns[client] += 1
            address = ready[self.turns[client] % len(ready)]
            self.in_flight[address] += 1
            return address


class Clients:
    """Each kind of client repeats its work in a thread. None retries a request, so any error response fails the test."""

    def __init__(self, site, balancer):
        self.site = site
        self.balancer = balancer
        self.commits = {name: [] for name in (*LOCAL, *FETCHED)}
        self.is_stopping = False
        self.errors = []
        work = (self.push_hosted, self.push_on_disk, self.push_upstream, self.send_hook, self.publish, self.read)
        self.rounds = {each.__name__: 0 for each in work}
        self.threads = [threading.Thread(target=self.repeat, args=(each,)) for each in work]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_stopping = True
        for thread in self.threads:
            thread.join()
        if self.errors:
            raise self.errors[0]

    def repeat(self, work):
        try:
            while not self.is_stopping:
                work(self.rounds[work.__name__])
                self.rounds[work.__name__] += 1
        except Exception as error:
            self.errors.append(error)

    def run_phase(self, description):
        """Waits until every client has done more work, and webhooks of every kind have arrived for it."""
        started = dict(self.rounds)
        pushed = {name: len(commits) for name, commits in self.commits.items()}

        def has_all_done(rounds):
            assert not self.errors, f"a client failed during the phase: {description}"
            return all(self.rounds[name] >= count + rounds for name, count in started.items())

        def has_all_arrived():
            delivered = {push["after"] for push in arrivals(self.site, "healthy")}
            return all(delivered.intersection(self.commits[name][count:]) for name, count in pushed.items())

        try:
            # The clients use all the CPU, so only a client that stalls is a fault, and not one that is slow.
            for rounds in range(1, ROUNDS_PER_PHASE + 1):
                wait_for(f"round {rounds} of the phase: {description}", partial(has_all_done, rounds))
            wait_for(f"the webhooks of the phase: {description}", has_all_arrived)
        finally:
            print(f"{description}: {self.rounds}", flush=True)

    def push_hosted(self, _number):
        with self.balancer.server(needs_git=True) as address:
            commit = scenario_3.push_hosted(self.site, address, "ci/app", "main")
        self.commits["ci/app"].append(commit)
        for state in ("pending", "success"):
            with self.balancer.server() as address:
                scenario_3.report(self.site, address, "ci/app", commit, state)

    def push_on_disk(self, _number):
        for name in ("imported", "watched/app"):
            self.commits[name].append(scenario_3.push_upstream(self.site, name))

    def push_upstream(self, _number):
        for name in FETCHED:
            self.commits[name].append(scenario_3.push_upstream(self.site, name))
        with self.balancer.server() as address:
            status = scenario_2.notify_mirror(self.site, address)
            assert status == 202, f"the mirror's hook: {status}"
            scenario_3.notify_push(self.site, address, "acme/app")

    def send_hook(self, number):
        """The second request is a redelivery, which goes to the other server if there are two."""
        for _ in range(2):
            with self.balancer.server() as address:
                status = scenario_3.send_pull_request(self.site, address, "acme", f"pull-{number}")
            assert status == 202, f"the connection's hook: {status}"
        time.sleep(PAUSE_S)

    def publish(self, number):
        """It also repeats an earlier event, whose key can be from before the migration."""
        for each in (number, number // 2):
            payload = json.dumps({"number": each, "text": "a\0b"})
            arguments = f"'Counted', 'counter', '{payload}', idempotency_key => 'key-{each}'"
            self.site.sql(f"SELECT outbox_publish_json({arguments})")
        time.sleep(PAUSE_S)

    def read(self, _number):
        with self.balancer.server() as address:
            for route in API_ROUTES:
                scenario_2.api(self.site, address, route)
            for page in PAGES:
                status = scenario_2.page_status(address, page, self.site.credentials["session"])
                assert status == 200, f"/-/{page}: {status}"


def arrivals(site, endpoint):
    """The bodies in order of arrival. A webhook that is repeated under its id counts once."""
    bodies = {request["headers"]["x-webhook-id"]: request["body"] for request in site.receiver.received(endpoint)}
    return [json.loads(body) for body in bodies.values()]


def set_up(site, address):
    site.credentials["admin"] = site.cli("token create --admin")["token"]
    site.credentials["status"] = site.cli("token create --status ci/*")["token"]
    site.credentials["session"] = scenario_2.sign_in(address, f"token={site.credentials['admin']}")
    site.cli("repo create ci/app")
    for name in ("imported", "watched/app", "mirror"):
        site.run("git", "init", "--bare", "--template=", f"{name}.git")
    site.cli("repo import imported.git --name imported")
    site.cli("repo watch watched --prefix watched")

    # With these intervals, only the inbound hooks cause fetches.
    (site.root / "upstream-token").write_text(GIT_TOKEN)
    access = f"--username {GIT_USER} --token-file upstream-token --interval 1h"
    followed = site.cli(f"repo follow {site.receiver.url}/mirror.git --name mirror {access}")
    site.credentials["hook id"] = followed["hook_url"].rpartition("/")[2]
    site.credentials["hook secret"] = followed["hook_secret"]
    scenario_3.create_upstream(site, "acme/app", is_empty=True)
    (site.root / "forge-token").write_text(forge.TOKEN)
    access = f"--url {site.receiver.url} --token-file forge-token --interval 1h"
    connection = site.cli(f"forge add acme --kind github --org acme {access}")
    site.credentials["acme hook id"] = connection["hook_url"].rpartition("/")[2]
    site.credentials["acme hook secret"] = connection["hook_secret"]
    with site.receiver.forge.edit() as state:
        state["hook_url"] = connection["hook_url"]

    add_endpoint(site, "healthy", "--repo * --event-type push")
    (site.root / "template").write_text(TEMPLATE)
    add_endpoint(site, "template", "--repo ci/app --template-file template --expect-status ci/*")
    site.cli("endpoint add watching --repo ci/app --expect-status *")
    for name, send in DEPLOY_HOOKS.items():
        add_endpoint(site, name, f"--repo ci/app --branch main --send {send}")
    add_endpoint(site, "relay", "--repo acme/* --format github --event-type pull_request")
    add_endpoint(site, "counter", "--aggregate counter")
    wait_for_deadline(site, "production")


def upgrade(site, new_binary):
    """Returns the clients, after they have stopped."""
    balancer = Balancer()
    config = (site.root / "surehook.toml").read_text()
    (site.root / "release.toml").write_text(config.replace("mute = []", f'mute = ["{incidents.MUTED_KIND}"]'))
    old_server, old_address = site.start("serve --config release.toml")
    set_up(site, old_address)
    open_incidents = incidents.Incidents(site, old_address)
    balancer.add(old_address)
    with Clients(site, balancer) as clients:
        clients.run_phase("the release runs alone")

        # As a package manager does. Hooks that name this path now run the new binary.
        shutil.copy(new_binary, site.root / "surehook.new")
        (site.root / "surehook.new").replace(site.binary)
        site.cli("migrate")
        clients.run_phase("the release runs on the new schema")

        _, new_address = site.start(SERVE)
        assert http(f"http://{new_address}/readyz/git")[0] == 503, "the new server took the release's lease"
        balancer.add(new_address)
        clients.run_phase("the new server is a standby")
        open_incidents.check_that_the_release_decides()

        balancer.drain(old_address)
        old_server.send_signal(signal.SIGTERM)
        assert old_server.wait(TIMEOUT_S) == 0
        clients.run_phase("the new server runs alone")
    open_incidents.check_that_the_new_server_continues()
    return clients


def check_webhooks(site, clients):
    for commits in clients.commits.values():
        scenario_2.wait_for_push(site, commits[-1])
    site.wait_for_rows(0, "outbox_staged_events")
    unsent = (*incidents.ENDPOINTS, *DEPLOY_HOOKS, "watching")
    site.wait_for_rows(0, f"outbox_status WHERE status <> 'published' AND endpoint_name NOT IN {unsent}")

    for name, commits in clients.commits.items():
        pushes = [push for push in arrivals(site, "healthy") if push["repository"]["name"] == name]
        sent = [push["after"] for push in pushes]
        assert sent == [commit for commit in commits if name in LOCAL or commit in sent], name
        assert [push["before"] for push in pushes] == ["0" * 40, *sent[:-1]], name
        assert [push["sequence"] for push in pushes] == list(range(1, len(pushes) + 1)), name
    assert [body["after"] for body in arrivals(site, "template")] == clients.commits["ci/app"]
    titles = [body["title"] for body in arrivals(site, "relay")]
    assert titles == [f"pull-{number}" for number in range(clients.rounds["send_hook"])]
    assert [body["number"] for body in arrivals(site, "counter")] == list(range(clients.rounds["publish"]))
    requests = [request for request in site.receiver.requests if request["endpoint"] not in incidents.ENDPOINTS]
    ids = Counter(request["headers"]["x-webhook-id"] for request in requests)
    assert set(ids.values()) == {1}, "a webhook was repeated, although the release stopped gracefully"


def check_deployments(site: Installation, clients: Clients) -> None:
    """A deploy hook may miss any push but the last, and never gets an older one after a newer one."""
    commits = clients.commits["ci/app"]
    for name in DEPLOY_HOOKS:
        scenario_12.wait_for_deployment(site, name, commits[-1])
        sent = scenario_12.deployed_commits(site, name)
        assert sent == [commit for commit in commits if commit in sent], name


def check_health(site, clients):
    site.wait_for_rows(len(CHECKING) * len(clients.commits["ci/app"]), "expected_builds WHERE state = 'finished'")
    assert [alert for alert in site.cli("alert list --all") if alert["name"] not in incidents.ENDPOINTS] == []
    # A background loop retries, so its failures show only here.
    failures = re.findall(r".*(?:Z ERROR |cached plan must not change).*", (site.root / "log").read_text())
    unexpected = [line for line in failures if not any(f"endpoint={name} " in line for name in incidents.ENDPOINTS)]
    assert not unexpected, unexpected
    site.cli("doctor")


def main(released_binary, new_binary):
    with Installation(released_binary) as site:
        site.start_receiver()
        shutil.copy(formats.CONFIG, site.root)
        clients = upgrade(site, new_binary)
        check_deployments(site, clients)
        check_webhooks(site, clients)
        check_health(site, clients)
        print(f"{len(site.receiver.requests)} webhooks arrived once and in order")


if __name__ == "__main__":
    main(*sys.argv[1:])
