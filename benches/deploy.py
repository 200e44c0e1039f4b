#!/usr/bin/env python3
"""Measures the time from a commit's last green status to its request, at an endpoint with `--send if-passed`.

Each commit is pushed, and gets two jobs, which are first pending. One succeeds at once, and the other after an irregular
pause, so that it falls into every phase of a periodic loop. The clock starts just before that last status is posted.

The statuses of a hosted repository are posted to surehook. Those of a followed one are posted to Gitea, whose webhook
announces them, so those figures include Gitea's own time. surehook spaces its reads of one commit from a forge, so that
repository is measured with a long and a short pause. All run on loopback, and surehook has its defaults.

Needs Linux and git, and for the forge's rows curl and Gitea. Prints a Markdown table.
"""

import json
import random
import shutil
import statistics
import sys
import time
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from urllib.parse import urlsplit

from follow import serve
from forge_hook import follow_organization
from git_servers import ARRIVALS, Client, Contender, argument_parser, create_history, gitea, start_receiver
from push import Servers, header, row, wait_for

COMMITS_PER_ROUND = 6
# The first commit makes the endpoint read the branch's history.
WARM_UP_COMMITS = 2
# The time between the results of the two jobs.
SHORT_PAUSE_S = (1.0, 3.0)
LONG_PAUSE_S = (8.0, 10.0)
GOAL_MS = 1000


@dataclass
class Pipeline:
    """A repository whose endpoint has the same name, and the place to which its CI reports."""

    name: str
    client: Client
    statuses_url: str
    authorization: str

    def report(self, commit: str, context: str, state: str) -> None:
        url = urlsplit(self.statuses_url)
        headers = {"Authorization": self.authorization, "Content-Type": "application/json"}
        with closing(HTTPConnection(url.netloc)) as connection:
            connection.request(
                "POST", f"{url.path}/{commit}", json.dumps({"context": context, "state": state}), headers
            )
            if (response := connection.getresponse()).status != 201:
                sys.exit(f"the status was rejected: {response.read()!r}")

    def deploy(self, build_s: float) -> float:
        """Pushes and builds one commit. Returns the milliseconds from its last status to its request."""
        commit = self.client.push()
        key = (self.name, commit)
        for context, state in (("ci/lint", "pending"), ("ci/test", "pending"), ("ci/lint", "success")):
            self.report(commit, context, state)
        time.sleep(build_s)
        if key in ARRIVALS:
            sys.exit(f"{commit} was sent before it had passed")

        start = time.perf_counter()
        self.report(commit, "ci/test", "success")
        wait_for("the request", lambda: key in ARRIVALS, interval_s=0.02)
        return 1000 * (ARRIVALS[key] - start)


def add_endpoint(server: Servers, name: str, repository: str, receiver: str) -> None:
    target = [f"--repo={repository}", "--branch=main", f"--url={receiver}/{name}", "--allow-private"]
    gate = ["--send=if-passed", "--expect-status=ci/*", "--require-status=ci/test"]
    server.surehook("endpoint", "add", name, *target, *gate)


def hosted(server: Servers, receiver: str, commits: int) -> Pipeline:
    server.surehook("repo", "create", "team/app")
    authorization = f"Bearer {server.surehook('token', 'create', '--admin')['token']}"
    directory = server.root / "hosted.git"
    client = Client(directory, f"{server.url}/team/app.git", authorization, iter(create_history(directory, commits)))
    client.push()
    add_endpoint(server, "hosted", "team/app", receiver)
    return Pipeline("hosted", client, f"{server.url}/api/v3/repos/team/app/statuses", authorization)


def followed(server: Servers, forge: Contender, receiver: str, commits: int) -> Pipeline:
    api, client = follow_organization(server, forge, "acme", commits)
    add_endpoint(server, "followed", "acme/*", receiver)
    return Pipeline("followed", client, f"http://{api.address}/api/v1/repos/acme/app/statuses", f"token {api.token}")


def measure(title: str, pipeline: Pipeline, commits: int, pause_s: tuple[float, float]) -> None:
    durations = random.Random(0)
    delays = [pipeline.deploy(durations.uniform(*pause_s)) for _ in range(commits)][WARM_UP_COMMITS:]
    print(pipeline.name, *(f"{delay:.0f}" for delay in delays), file=sys.stderr)
    median_ms = statistics.median(delays)
    verdict = "met" if median_ms < GOAL_MS else "missed"
    pause = f"{pause_s[0]:.0f} to {pause_s[1]:.0f} s"
    row(title, pause, f"{median_ms:.0f} ms", f"{max(delays):.0f} ms", f"under {GOAL_MS} ms: {verdict}")


def main() -> None:
    parser = argument_parser(__doc__)
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if arguments.baseline:
        parser.error("this benchmark has no baseline")
    commits = WARM_UP_COMMITS + (1 if arguments.smoke else arguments.rounds * COMMITS_PER_ROUND)

    with start_receiver() as receiver, serve(arguments.binary.absolute()) as server:
        header("From the last green status to the request", "After the previous status", "Median", "Maximum", "Goal")
        measure("Posted to surehook", hosted(server, receiver, commits), commits, SHORT_PAUSE_S)
        if not shutil.which(arguments.gitea.absolute()):
            print("The forge is left out; `tests/interop/run gitea` installs Gitea", file=sys.stderr)
            return
        with gitea(arguments.gitea.absolute(), server.root / "gitea", receiver) as forge:
            pipeline = followed(server, forge, receiver, 2 * commits)
            for pause_s in (LONG_PAUSE_S, SHORT_PAUSE_S):
                measure("Posted to Gitea, and announced by its webhook", pipeline, commits, pause_s)


if __name__ == "__main__":
    main()
