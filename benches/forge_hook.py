#!/usr/bin/env python3
"""Measures how long after Gitea's own webhook surehook's arrives, through a forge connection with a signed hook.

One client pushes single commits to a private repository of an organization, which has 500. The pushes come at irregular
intervals, so that they fall into every phase of a periodic loop. Gitea sends each one to surehook and to the receiver
of surehook's webhooks. All run on loopback: surehook with its defaults, and Gitea as in git_servers.py.

With --baseline, a second binary follows a second organization, and gets a row of its own. The pushes alternate, so both
binaries meet the same conditions, and neither competes with the other's fetch.

Needs Linux, git, curl and Gitea. Prints a row of the summary table, or nothing if Gitea is not installed.
"""

import base64
import json
import random
import shutil
import statistics
import sys
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlsplit

from follow import serve
from git_servers import ARRIVALS, Client, Contender, argument_parser, create_history, gitea, start_receiver
from push import Servers, row, wait_for
from rounds import with_range

PUSHES_PER_ROUND = 6
WARM_UP_PUSHES = 2
# From the arrival of both webhooks to the next push.
PAUSE_S = (0.3, 1.0)
TARGET_RATIO = 0.5
# The row of each organization.
TITLES = {"acme": "Through a forge connection: our webhook after Gitea's own", "baseline": "The same with the baseline"}


@dataclass
class Sample:
    push_ms: float
    # From Gitea's webhook to surehook's.
    delay_ms: float


@dataclass
class GiteaApi:
    address: str
    token: str

    def post(self, path: str, body: dict[str, Any]) -> None:
        headers = {"Authorization": f"token {self.token}", "Content-Type": "application/json"}
        with closing(HTTPConnection(self.address)) as connection:
            connection.request("POST", f"/api/v1/{path}", json.dumps(body), headers)
            if (response := connection.getresponse()).status != 201:
                sys.exit(f"Gitea rejected {path}: {response.read()!r}")

    def add_hook(self, org: str, url: str, secret: str) -> None:
        config = {"url": url, "content_type": "json", "secret": secret}
        events = ["push", "create", "delete", "repository", "status"]
        self.post(f"orgs/{org}/hooks", {"type": "gitea", "active": True, "events": events, "config": config})


def follow_organization(server: Servers, forge: Contender, org: str, pushes: int) -> tuple[GiteaApi, Client]:
    """Creates the organization and its repository, and follows them with a webhook. The client is that repository's."""
    url, authorization = forge.create(f"personal-{org}")
    token = base64.b64decode(authorization.removeprefix("Basic ")).decode().partition(":")[2]
    api = GiteaApi(urlsplit(url).netloc, token)
    api.post("orgs", {"username": org})
    api.post(f"orgs/{org}/repos", {"name": "app", "private": True, "default_branch": "main"})
    directory = server.root / "client.git"
    commits = create_history(directory, pushes)
    client = Client(directory, f"http://{api.address}/{org}/app.git", authorization, iter(commits))
    client.push()

    (server.root / "token").write_text(token)
    address = ["--kind=gitea", f"--url=http://{api.address}", "--allow-private", f"--org={org}"]
    added = server.surehook("forge", "add", org, *address, f"--token-file={server.root}/token")
    api.add_hook(org, server.url + urlsplit(added["hook_url"]).path, added["hook_secret"])
    return api, client


def connect(server: Servers, forge: Contender, org: str, receiver: str, pushes: int) -> Client:
    """Makes both surehook and Gitea send the pushes of a new organization to the receiver."""
    api, client = follow_organization(server, forge, org, pushes)
    endpoint = [f"--repo={org}/*", "--format=gitea", f"--url={receiver}/{org}/surehook", "--allow-private"]
    server.surehook("endpoint", "add", "ci", *endpoint)
    api.add_hook(org, f"{receiver}/{org}/gitea", "")
    return client


def push(org: str, client: Client) -> Sample:
    start = time.perf_counter()
    commit = client.push()
    push_s = time.perf_counter() - start
    theirs, ours = (f"{org}/gitea", commit), (f"{org}/surehook", commit)
    wait_for("both webhooks", lambda: theirs in ARRIVALS and ours in ARRIVALS, interval_s=0.02)
    return Sample(1000 * push_s, 1000 * (ARRIVALS[ours] - ARRIVALS[theirs]))


def measure(clients: dict[str, Client], pushes: int) -> dict[str, list[Sample]]:
    """Both dictionaries have the organization as their key."""
    pauses = random.Random(0)
    samples: dict[str, list[Sample]] = {org: [] for org in clients}
    for _ in range(pushes):
        for org, client in clients.items():
            time.sleep(pauses.uniform(*PAUSE_S))
            samples[org].append(push(org, client))
    return samples


def round_ratios(samples: list[Sample]) -> list[float]:
    """Divides each round's median delay by its median push."""
    ratios = []
    for first in range(0, len(samples), PUSHES_PER_ROUND):
        pushes = samples[first : first + PUSHES_PER_ROUND]
        delay_ms = statistics.median(sample.delay_ms for sample in pushes)
        push_ms = statistics.median(sample.push_ms for sample in pushes)
        ratios.append(delay_ms / push_ms)
    return ratios


def report(title: str, samples: list[Sample]) -> None:
    delays = [sample.delay_ms for sample in samples]
    print("delays", *(f"{delay:.0f}" for delay in delays), file=sys.stderr)
    delay_ms = round(statistics.median(delays))
    push_ms = round(statistics.median(sample.push_ms for sample in samples))
    ratios = round_ratios(samples)
    row(
        title,
        f"{delay_ms:.0f} ms, at most {max(delays):.0f}",
        f"the push to Gitea {push_ms:.0f}",
        with_range(ratios),
        f"at most {TARGET_RATIO}: {'met' if statistics.median(ratios) <= TARGET_RATIO else 'missed'}",
    )


def main() -> None:
    parser = argument_parser(__doc__)
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    binaries = {"acme": arguments.binary.absolute()}
    if arguments.baseline:
        binaries["baseline"] = arguments.baseline.absolute()
    for binary in binaries.values():
        if not shutil.which(binary):
            parser.error(f"cannot find {binary}")
    if not shutil.which(arguments.gitea.absolute()):
        print("The forge path is left out; `tests/interop/run gitea` installs Gitea", file=sys.stderr)
        return
    pushes = WARM_UP_PUSHES + (1 if arguments.smoke else arguments.rounds * PUSHES_PER_ROUND)
    with start_receiver() as receiver, ExitStack() as running:
        servers = {org: running.enter_context(serve(binary)) for org, binary in binaries.items()}
        forge = running.enter_context(gitea(arguments.gitea.absolute(), servers["acme"].root / "gitea", receiver))
        clients = {org: connect(server, forge, org, receiver, pushes) for org, server in servers.items()}
        for org, samples in measure(clients, pushes).items():
            report(TITLES[org], samples[WARM_UP_PUSHES:])


if __name__ == "__main__":
    main()
