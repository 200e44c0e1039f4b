#!/usr/bin/env python3
"""Measures the lists, filters, search and overview of the HTTP API at two sizes of history, one ten times the other.

lists.sql describes the data. Time is the median of several requests over loopback, after some to warm the caches, with
pages of 50. Buffers are the shared blocks that PostgreSQL hit or read to plan and run a request's statements, from
pg_stat_statements. The lowest count is used, because the server's background loops add to it.

A second table has the dashboard's figures about builds, and their lists, on the data of lists_builds.sql.

With --baseline, it compares two binaries at the larger size instead. Each has its own database, and the requests alternate.

Needs psql and pg_stat_statements. Prints a Markdown table, and fails if a request misses a target.
"""

import argparse
import base64
import http.client
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from hashlib import md5
from pathlib import Path

from push import ENVIRONMENT, Servers, free_port, header, row, run, server, wait_for

TIME_MAX_MS = 100
BUILDS_TIME_MAX_MS = 500
DELIVERIES_MIN = 10_000
GROWTH_MAX = 2
SLOWDOWN_MAX = 2
# Each pooled connection plans a statement on first use.
WARM_UPS = 4
REPEATS = 5
BUSIEST = "team-0%2Fapp-0"
# Marks a request that is sent with a token for the 20 repositories of one team.
TEAM = " (team token)"
SETTINGS = """
shared_preload_libraries = 'pg_stat_statements'
pg_stat_statements.track_planning = on
autovacuum = off
fsync = off
max_wal_size = '8GB'
"""
# As autovacuum does: weekly partitions are analyzed but not vacuumed, and their parents are neither.
MAINTENANCE = r"""
SELECT CASE WHEN relispartition THEN 'ANALYZE ' ELSE 'VACUUM ANALYZE ' END || relname FROM pg_class
 WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND pg_relation_size(oid) > 0 \gexec
"""
BUFFERS = "SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements(false);"
ROLLED_UP = "SELECT count(*) FROM outbox_statistics_progress WHERE counted_until > now() - interval '30 seconds';"

# The query strings of each path. Names in braces are filled in by `placeholders`.
REQUESTS = {
    "overview": [""],
    "statistics": ["range=1h", "range=24h", "range=7d", "range=7d&endpoint=ci"],
    **{path: [""] for path in ("endpoints", "repositories", "jobs", "alerts", "tokens", "audit")},
    "deliveries": [
        *("", TEAM, "cursor={old_delivery}", "since={now}", "commit={commit}", "event_id={event}"),
        *(f"status={status}" for status in ("pending", "published", "failed", "skipped", "cancelled")),
        *(f"endpoint={name}" for name in ("ci", "chat", "team-9", "rare", "unused")),
        *(f"repository={name}" for name in (BUSIEST, "dormant", "empty")),
        *("status=failed&endpoint=rare", "status=failed&endpoint=archive", "status=pending&endpoint=chat"),
        *("status=published&endpoint=team-1", f"status=failed&repository={BUSIEST}"),
        *(f"status=pending&repository={BUSIEST}", f"endpoint=team-9&repository={BUSIEST}"),
        *("endpoint=chat&repository=dormant", "endpoint=team-0&cursor={old_delivery}"),
    ],
    "events": [
        *("", TEAM, "cursor={old}", "since={now}", "commit={commit}", "commit=0123456789"),
        *(f"repository={name}" for name in (BUSIEST, "dormant", "empty")),
        *("ref=main", "ref=v0.1", "ref=none", "ref=main&repository=dormant", "ref=main&cursor={old}"),
        f"repository={BUSIEST}&from_sequence=5&to_sequence=6",
    ],
    "search": ["q={commit}", "q={delivery}", "q=main", f"q=main{TEAM}", "q=none"],
    "dead-letters": [
        *("", "cursor={old}", "state=dead", "state=dismissed", "endpoint=ci", "endpoint=rare", "endpoint=archive"),
        *("repository=dormant", "reason=max_age", "cause=http_404", "endpoint=ci&cause=timeout"),
    ],
    "dead-letters/causes": [""],
    "attempts": ["cursor={old_attempt}", "cursor={old_attempt}&endpoint=unused"],
    f"repositories/{BUSIEST}/events": ["after=10"],
}
# The pages and requests that count builds, and the lists that their figures link to.
BUILD_TARGETS = [
    *(f"/-/?range={period}" for period in ("24h", "7d", "30d", "30d&repositories=all")),
    "/-/endpoints/builds?range=30d",
    "/api/v1/statistics?range=30d",
    "/api/v1/endpoints/builds",
    *(
        f"/-/builds?state={state}&since=30d&repository=org/service-{number}&endpoint=builds"
        for state in ("seen", "late", "never_built", "rescued")
        for number in (0, 999)
    ),
]


@dataclass
class Result:
    items: int | None
    milliseconds: float
    buffers: int


@dataclass
class Installation:
    port: int
    psql: subprocess.Popen[str]
    servers: Servers
    # By the mark of the request.
    tokens: dict[str, str] = field(default_factory=dict)

    def value(self, script: str) -> int:
        """Runs a psql script that prints one number."""
        assert self.psql.stdin and self.psql.stdout
        print(script, file=self.psql.stdin, flush=True)
        return int(self.psql.stdout.readline() or sys.exit("psql failed"))

    def get(self, target: str, headers: dict[str, str]) -> Result:
        before, start = self.value(BUFFERS), time.perf_counter()
        with closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request("GET", target, headers=headers)
            response = connection.getresponse()
            body = response.read()
        milliseconds = 1000 * (time.perf_counter() - start)
        if response.status != 200:
            sys.exit(f"GET {target} returned {response.status}: {body.decode()}")
        return Result(count_items(target, body), milliseconds, self.value(BUFFERS) - before)

    def authorization(self, mark: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens[mark]}"}

    def sign_in(self) -> dict[str, str]:
        """Returns the cookie of an administrator's session."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request("POST", "/-/sign-in", body=f"token={self.tokens['']}")
            return {"Cookie": connection.getresponse().headers["Set-Cookie"].split(";")[0]}


def count_items(target: str, body: bytes) -> int | None:
    """The rows of a page's tables about builds, or the items of a response of the API."""
    if target.startswith("/-/"):
        return body.count(b'<tr class="counts"') or body.count(b'<tr class="push"')
    reply = json.loads(body)
    items = reply if isinstance(reply, list) else reply.get("items", reply.get("builds_by_repository"))
    return None if items is None else len(items)


def summarize(samples: list[Result]) -> Result:
    median_ms = statistics.median(sample.milliseconds for sample in samples)
    return Result(samples[0].items, median_ms, min(sample.buffers for sample in samples))


def placeholders() -> dict[str, str]:
    """Ids that lists.sql creates, and cursors that are three quarters of the way through the history."""

    def cursor(*tie_breakers: object) -> str:
        key = [(datetime.now(UTC) - timedelta(days=20)).isoformat(), *tie_breakers]
        return base64.urlsafe_b64encode(json.dumps(key).encode()).decode().rstrip("=")

    return {
        "now": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "commit": md5(b"commit 99").hexdigest()[:7],
        "event": str(uuid.UUID(md5(b"event 99").hexdigest())),
        "delivery": md5(b"ci99").hexdigest()[:8],
        "old": cursor(str(uuid.UUID(int=0))),
        "old_delivery": cursor(0, 0),
        "old_attempt": cursor(0, 0, 0),
    }


@contextmanager
def serve(binary: Path, root: Path, *options: str) -> Iterator[Installation]:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    with server([binary, "--data", root / "data", "serve", f"--listen={url}", *options], root / "log", url) as pid:
        socket = next(root.glob("data/*/postmaster.pid")).read_text().splitlines()[4]
        command = ["psql", "-qXAt", "--set=ON_ERROR_STOP=on", f"--host={socket}", "--username=surehook", "surehook"]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=ENVIRONMENT) as psql:
            yield Installation(port, psql, Servers(binary, root, pid, url, peer_url=""))


def seed(installation: Installation, deliveries: int) -> None:
    installation.value(rf"""
        \set deliveries {deliveries}
        \out /dev/null
        CREATE EXTENSION pg_stat_statements;
        \include '{Path(__file__).with_suffix(".sql")}'
        {MAINTENANCE}
        -- The seeded attempts are older than the roll-up's cursor.
        TRUNCATE outbox_statistics_progress, outbox_statistics;
        \out
        SELECT 1;""")
    wait_for("the statistics", lambda: installation.value(ROLLED_UP) == 1)


@contextmanager
def seeded(binary: Path, deliveries: int) -> Iterator[Installation]:
    with tempfile.TemporaryDirectory(prefix="surehook-lists.", dir="/var/tmp") as directory:
        root = Path(directory)
        # Under root, the embedded PostgreSQL runs as another user.
        root.chmod(0o755)
        with serve(binary, root):
            admin, team = (
                json.loads(run(binary, "--data", root / "data", "token", "create", grant, "--json"))["token"]
                for grant in ("--admin", "--read=team-3/*")
            )
        with next(root.glob("data/*/postgresql.conf")).open("a") as configuration:
            configuration.write(SETTINGS)
        with serve(binary, root) as installation:
            seed(installation, deliveries)
            installation.tokens = {"": admin, TEAM: team}
            yield installation


def measure(*installations: Installation) -> list[dict[str, Result]]:
    """Sends each request to the installations in turn, and returns the results of each."""
    results: list[dict[str, Result]] = [{} for _ in installations]
    for path, queries in REQUESTS.items():
        for query in queries:
            name = f"{path}?{query.removesuffix(TEAM)}".rstrip("?")
            note = TEAM if query.endswith(TEAM) else ""
            target = "/api/v1/" + name.format_map(placeholders())
            rounds = [
                [each.get(target, each.authorization(note)) for each in installations]
                for _ in range(WARM_UPS + REPEATS)
            ]
            for index, result in enumerate(results):
                result[f"`{name}`{note}"] = summarize([responses[index] for responses in rounds[WARM_UPS:]])
    return results


def report_builds(binary: Path, builds: int) -> list[str]:
    """Prints the table of the figures about builds, and returns the requests that are too slow."""
    missed = []
    with seeded(binary, DELIVERIES_MIN) as installation:
        installation.value(rf"""
            \set builds {builds}
            \out /dev/null
            \include '{Path(__file__).with_name("lists_builds.sql")}'
            {MAINTENANCE}
            \out
            SELECT 1;""")
        headers = installation.authorization("") | installation.sign_in()
        header("Request", "Rows", f"ms at {builds:,} builds", "Buffers")
        for target in BUILD_TARGETS:
            result = summarize([installation.get(target, headers) for _ in range(WARM_UPS + REPEATS)][WARM_UPS:])
            row(f"`{target}`", result.items or 0, round(result.milliseconds), result.buffers)
            if result.milliseconds >= BUILDS_TIME_MAX_MS:
                missed.append(f"`{target}`")
    return missed


def compare(binary: Path, baseline: Path, deliveries: int) -> list[str]:
    """Prints the table of two binaries, and returns the requests that have become too slow."""
    with seeded(baseline, deliveries) as old, seeded(binary, deliveries) as new:
        old_results, new_results = measure(old, new)
        old_mb, new_mb = old.servers.peak_memory_mb(), new.servers.peak_memory_mb()
    header("Request", "Items", "Baseline items", "Buffers", "Baseline buffers", "ms", "Baseline ms", "Ratio")
    missed = []
    for name, after in new_results.items():
        before = old_results[name]
        ratio = after.milliseconds / before.milliseconds
        items = ["" if result.items is None else result.items for result in (after, before)]
        row(name, *items, after.buffers, before.buffers, after.milliseconds, before.milliseconds, ratio)
        if ratio >= SLOWDOWN_MAX:
            missed.append(name)
    print(f"\nWith {deliveries:,} deliveries. Peak memory of the server: {new_mb} MB; baseline {old_mb} MB.")
    return missed


def report(deliveries: int, small: dict[str, Result], large: dict[str, Result]) -> list[str]:
    """Prints the table and returns the requests that miss a target."""
    sizes = (f"{deliveries // 10:,}", f"{deliveries:,}")
    header("Request", "Items", *(f"{unit} at {size}" for unit in ("ms", "Buffers") for size in sizes), "Growth")
    missed = []
    for name, after in large.items():
        before = small[name]
        growth, items = after.buffers / max(before.buffers, 1), "" if after.items is None else after.items
        row(name, items, round(before.milliseconds), round(after.milliseconds), before.buffers, after.buffers, growth)
        if after.milliseconds >= TIME_MAX_MS or growth > GROWTH_MAX:
            missed.append(name)
    return missed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    default_binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=default_binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--deliveries", type=int, default=1_000_000, help="the larger size")
    parser.add_argument("--builds", type=int, default=1_000_000, help="the builds of the second table")
    parser.add_argument("--only", choices=["deliveries", "builds"], help="measure only this table")
    parser.add_argument("--baseline", type=Path, help="another surehook binary to compare with")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    binary, deliveries = arguments.binary.absolute(), DELIVERIES_MIN if arguments.smoke else arguments.deliveries
    if deliveries < DELIVERIES_MIN:
        parser.error(f"--deliveries must be at least {DELIVERIES_MIN}")
    baseline = arguments.baseline and arguments.baseline.absolute()
    for program in filter(None, ("psql", binary, baseline)):
        if not shutil.which(program):
            parser.error(f"cannot find {program}")

    # The requests that miss each target.
    missed: dict[str, list[str]] = {}
    if baseline:
        missed[f"At least {SLOWDOWN_MAX} times the baseline's time"] = compare(binary, baseline, deliveries)
    if not baseline and arguments.only != "builds":
        results = []
        for size in (deliveries // 10, deliveries):
            with seeded(binary, size) as installation:
                results += measure(installation)
        missed[f"Over {TIME_MAX_MS} ms, or over {GROWTH_MAX} times the buffers"] = report(deliveries, *results)
        print()
    if not baseline and arguments.only != "deliveries":
        missed[f"Over {BUILDS_TIME_MAX_MS} ms"] = report_builds(binary, 1_000 if arguments.smoke else arguments.builds)

    failures = [f"{target}: {', '.join(names)}" for target, names in missed.items() if names]
    if failures and not arguments.smoke:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
