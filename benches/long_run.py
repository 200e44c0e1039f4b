#!/usr/bin/env python3
"""Publishes at a fixed rate for half an hour, and records whether anything grows or stalls.

One `surehook serve` with its embedded PostgreSQL delivers the events to ten endpoints, of which one fails throughout. A
client pushes every second, and old history expires halfway through. Afterwards the failing endpoint recovers, and every
event must arrive. benches/README.md has the method.

Prints a Markdown table. The output directory gets long-run.csv, which is written as the run goes, long-run.svg, and the
logs. Needs Linux, git and gnuplot. To draw the plot again: gnuplot -c benches/long_run.gnuplot FILE.csv FILE.svg
"""

import argparse
import csv
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from long_run_site import Helper, Pusher, Site, start_helper, start_site
from push import header, row

ENDPOINTS = 10
FAILING = ENDPOINTS - 1
LANES = 1000
PAYLOAD_BYTES = 1500
PUSH_EVERY_S = 1
# The expiring history, as a share of the events of the run.
HISTORY_SHARE = 0.1
RETENTION_PASSES = 6
DEFAULT_RETRY_MAX_DELAY_S = 300
# A shorter run may end before PostgreSQL's first checkpoint or autovacuum.
FULL_RUN_S = 600
DRAIN_TIMEOUT_S = 600
TABLE_ROWS = 6

# /tmp is often in memory, where fsync costs nothing.
WORK_DIRECTORY = "/var/tmp"
BYTES_PER_EVENT = 2900
# PostgreSQL can exceed its max_wal_size of 1 GiB.
WAL_BYTES = 1.5e9
FREE_BYTES_MIN = 1e9

TABLES = {
    "staged": "outbox_staged_events",
    "lanes": "outbox_lanes",
    "events": "outbox_events",
    "deliveries": "outbox_deliveries",
    "attempts": "outbox_attempts",
    "dead_letters": "outbox_dlq",
}
SIZES = ", ".join(
    f"""(SELECT sum(pg_total_relation_size(oid)) / 1e6 FROM pg_class WHERE oid = '{table}'::regclass
             OR oid IN (SELECT inhrelid FROM pg_inherits WHERE inhparent = '{table}'::regclass)) AS {name}_mb"""
    for name, table in TABLES.items()
)
STATE = f"""
    SELECT {SIZES}, (SELECT sum(size) / 1e6 FROM pg_ls_waldir()) AS wal_mb,
           (SELECT coalesce(sum(last_seq - done_seq), 0) FROM outbox_lanes) AS pending,
           (SELECT count(*) FROM outbox_dlq WHERE state = 'dead') AS dead_letters,
           (SELECT sum(autovacuum_count) FROM pg_stat_user_tables WHERE relname !~ '_expiring$') AS autovacuums,
           (SELECT count(*) FROM pg_class WHERE relkind = 'r' AND relname ~ '_expiring$') AS expiring_partitions"""
CHECKPOINTS_BEFORE_17 = "SELECT checkpoints_timed + checkpoints_req FROM pg_stat_bgwriter"
CHECKPOINTS = "SELECT num_timed + num_requested FROM pg_stat_checkpointer"

# One line of the CSV file. A figure that could not be measured is missing.
Sample = dict[str, float]


@dataclass
class Plan:
    seconds: int
    interval_s: int
    per_second: int
    per_transaction: int

    @property
    def events(self) -> int:
        return self.seconds * self.per_second

    @property
    def history_per_lane(self) -> int:
        return max(round(self.events * HISTORY_SHARE / LANES), 1)

    @property
    def disk_bytes(self) -> float:
        """The history is removed before the run's own tables reach their size."""
        return self.events * BYTES_PER_EVENT + WAL_BYTES


@dataclass
class Report:
    samples: list[Sample] = field(default_factory=list)
    facts: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def check(self, is_true: bool, fact: str) -> None:
        (self.facts if is_true else self.problems).append(fact)

    def total(self, column: str) -> int:
        return round(sum(sample[column] for sample in self.samples))


class Sampler:
    """Measures one period at a time."""

    def __init__(self, site: Site, sink: Helper, publisher: Helper, pusher: Pusher, report: Report) -> None:
        self.site = site
        self.sink = sink
        self.publisher = publisher
        self.pusher = pusher
        self.report = report
        self.start = time.monotonic()
        is_recent = int(site.sql("SHOW server_version_num")) >= 170_000
        self.state_query = f"{STATE}, ({CHECKPOINTS if is_recent else CHECKPOINTS_BEFORE_17}) AS checkpoints"
        self.previous = self.site.figures(self.state_query) | self.counters() | {"time_s": 0, "published": 0}

    def counters(self) -> Sample:
        own_s, database_s, _ = self.site.servers.cpu_seconds()
        return {"surehook_cpu_s": own_s, "postgresql_cpu_s": database_s, "pushes": len(self.pusher.durations_ms)}

    def sample(self) -> Sample:
        now = {"time_s": time.monotonic() - self.start, "published": self.publisher.request()}
        period = self.sink.request("end_period")["period"]
        now |= self.counters()
        state = self.site.figures(self.state_query)
        now |= state
        change = {name: value - self.previous[name] for name, value in now.items()}
        push_ms = self.pusher.durations_ms[int(self.previous["pushes"]) : int(now["pushes"])]
        self.previous = now
        sample = {
            "minute": now["time_s"] / 60,
            "published_per_s": change["published"] / change["time_s"],
            "delivered_per_s": period["delivered"] / change["time_s"],
            **period,
            "push_p50_ms": statistics.median(push_ms) if push_ms else None,
            "push_max_ms": max(push_ms, default=None),
            "scrape_ms": self.scrape_ms(),
            "surehook_cpu_percent": 100 * change["surehook_cpu_s"] / change["time_s"],
            "postgresql_cpu_percent": 100 * change["postgresql_cpu_s"] / change["time_s"],
            **dict(zip(("surehook_mb", "postgresql_mb"), self.site.memory_mb(), strict=True)),
            **state,
            "checkpoints": change["checkpoints"],
            "autovacuums": change["autovacuums"],
        }
        return {name: float("nan") if value is None else round(value, 3) for name, value in sample.items()}

    def scrape_ms(self) -> float | None:
        try:
            return self.site.scrape_ms()
        except OSError as error:
            self.report.problems.append(f"/metrics failed after {time.monotonic() - self.start:.0f} s: {error}")
            return None


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def prepare(site: Site, plan: Plan, port: int) -> None:
    log(f"storing {plan.history_per_lane * LANES:,} old events")
    # A short run needs shorter retries to produce dead letters.
    retry_max_delay_s = min(plan.seconds / 6, DEFAULT_RETRY_MAX_DELAY_S)
    site.sql(
        Path(__file__).with_suffix(".sql").read_text(),
        port=port,
        endpoints=ENDPOINTS,
        lanes=LANES,
        per_lane=plan.history_per_lane,
        payload_bytes=PAYLOAD_BYTES,
        expires_in_s=plan.seconds // 2,
        retry_max_delay_ms=round(1000 * retry_max_delay_s),
    )


def record(sampler: Sampler, plan: Plan, file: Path) -> None:
    """Samples until the end of the schedule."""
    with file.open("w", newline="", buffering=1) as output:
        writer = csv.writer(output, lineterminator="\n")
        for due_s in range(plan.interval_s, plan.seconds + 1, plan.interval_s):
            time.sleep(max(sampler.start + due_s - time.monotonic(), 0))
            sample = sampler.sample()
            if not sampler.report.samples:
                writer.writerow(sample)
            writer.writerow(sample.values())
            sampler.report.samples.append(sample)
            log(", ".join(f"{name} {sample[name]:.1f}" for name in ("minute", "delivered_per_s", "p99_ms", "max_ms")))
            if shutil.disk_usage(WORK_DIRECTORY).free < FREE_BYTES_MIN:
                sys.exit(f"{WORK_DIRECTORY} is almost full")


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DRAIN_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"waited {DRAIN_TIMEOUT_S} s for {description}")
        time.sleep(0.5)


def check_background_work(site: Site, plan: Plan, report: Report) -> None:
    """Checks that the run included what it is meant to include."""
    is_short = plan.seconds < FULL_RUN_S
    checkpoints = report.total("checkpoints")
    report.check(checkpoints > 0 or is_short, f"PostgreSQL made {checkpoints} checkpoints.")
    autovacuums = report.total("autovacuums")
    report.check(autovacuums > 0 or is_short, f"Autovacuum ran {autovacuums} times.")
    history = f"{plan.history_per_lane * LANES:,} old events, with their deliveries and attempts"
    if removed := next((sample for sample in report.samples if sample["expiring_partitions"] == 0), None):
        report.facts.append(f"By minute {removed['minute']:.3g}, retention had removed {history}.")
    else:
        report.problems.append(f"Retention did not remove the {history}.")
    alerts = site.sql("SELECT string_agg(DISTINCT '`' || kind || '`', ', ') FROM alerts")
    report.facts.append(f"Alerts: {alerts or 'none'}.")


def check_deliveries(sampler: Sampler, plan: Plan) -> None:
    """Lets the failing endpoint recover, and checks that every event and push arrives."""
    site, sink, report = sampler.site, sampler.sink, sampler.report
    wait_until("the publisher", lambda: sampler.publisher.request() == plan.events)
    start = time.monotonic()
    accepted = sink.request({"mode": [FAILING, "fast"]})["accepted"]
    site.servers.surehook("endpoint", "retry", f"endpoint-{FAILING}")
    is_idle = """SELECT NOT EXISTS (SELECT FROM outbox_staged_events)
                    AND NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)"""
    wait_until("the pending deliveries", lambda: site.sql(is_idle) == "t")
    drain_s = time.monotonic() - start
    drained = sink.request("end_period")
    dead_letters = int(site.sql("SELECT count(*) FROM outbox_dlq WHERE state = 'dead'"))
    report.facts.append(
        f"After the failing endpoint recovered, {drained['accepted'] - accepted:,} pending deliveries took {drain_s:.0f} s."
    )
    # Replayed dead letters are out of order by design, so the order is checked first.
    out_of_order = report.total("out_of_order") + drained["period"]["out_of_order"]
    duplicates = report.total("duplicates") + drained["period"]["duplicates"]
    if dead_letters:
        site.servers.surehook("dlq", "replay", "--all", "--rate=1000")
        wait_until("the replayed dead letters", lambda: site.sql(is_idle) == "t")
    arrived = sink.request("stats")["accepted"]
    report.check(
        arrived == plan.events and out_of_order == 0,
        f"{arrived:,} of {plan.events:,} events arrived, {dead_letters:,} of them as replayed dead letters. "
        f"Of the others, {out_of_order:,} were out of order and {duplicates:,} arrived twice.",
    )
    pusher = sampler.pusher
    report.problems += pusher.errors[:3]
    verdict = "arrived" if pusher.is_complete() else "did not all arrive"
    report.check(pusher.is_complete(), f"The webhooks of {len(pusher.pushed):,} pushes {verdict} in order.")


def measure(binary: Path, peers: Path, plan: Plan, output: Path, report: Report) -> None:
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="surehook-long.", dir=WORK_DIRECTORY)))
        # Under root, the embedded PostgreSQL runs as another user.
        root.chmod(0o755)
        stack.callback(keep_log, root / "data/postgres.log", output)
        sink = stack.enter_context(start_helper(peers, "sink", str(ENDPOINTS)))
        port = sink.read()
        sink.request({"mode": [FAILING, "fail"]})
        site = stack.enter_context(
            start_site(binary, root, output / "surehook.log", max(plan.seconds // RETENTION_PASSES, 1))
        )
        pusher = Pusher(site)
        stack.enter_context(pusher.receiving())
        prepare(site, plan, port)
        options = {
            "database-url": site.database_url,
            "events": plan.events,
            "per-second": plan.per_second,
            "per-transaction": plan.per_transaction,
            "lanes": LANES,
            "endpoints": ENDPOINTS,
            "payload-bytes": PAYLOAD_BYTES,
        }
        arguments = [f"--{name}={value}" for name, value in options.items()]
        publisher = stack.enter_context(start_helper(peers, "publisher", *arguments))
        sampler = Sampler(site, sink, publisher, pusher, report)
        with pusher.pushing(PUSH_EVERY_S):
            record(sampler, plan, output / "long-run.csv")
        check_background_work(site, plan, report)
        check_deliveries(sampler, plan)


def keep_log(file: Path, output: Path) -> None:
    with suppress(FileNotFoundError):
        shutil.copyfile(file, output / file.name)


def print_table(samples: list[Sample]) -> None:
    """Prints the first sample, and others at equal distances up to the last."""
    columns = {
        "Delivered/s": "delivered_per_s",
        "p50, ms": "p50_ms",
        "p99, ms": "p99_ms",
        "surehook, MB": "surehook_mb",
        "PostgreSQL, MB": "postgresql_mb",
    }
    header("Minute", *columns, "Tables, MB")
    for index in sorted({0, *((len(samples) * number - 1) // TABLE_ROWS for number in range(1, TABLE_ROWS + 1))}):
        sample = samples[index]
        row(
            f"{sample['minute']:.3g}",
            *(f"{sample[name]:,.0f}" for name in columns.values()),
            f"{sum(sample[f'{name}_mb'] for name in TABLES):,.0f}",
        )
    print()


def print_report(report: Report, output: Path) -> None:
    if report.samples:
        print_table(report.samples)
        worst = {name: max(sample[name] for sample in report.samples) for name in ("p99_ms", "max_ms", "push_max_ms")}
        print(
            f"- The highest p99 was {worst['p99_ms']:,.0f} ms. The slowest event took {worst['max_ms']:,.0f} ms, "
            f"and the slowest push {worst['push_max_ms']:,.0f} ms."
        )
        script = Path(__file__).with_suffix(".gnuplot")
        plotted = subprocess.run(
            ["gnuplot", "-c", script, output / "long-run.csv", output / "long-run.svg"], check=False
        )
        if plotted.returncode != 0:
            report.problems.append("gnuplot could not draw the plot.")
    for fact in report.facts:
        print(f"- {fact}")
    for problem in report.problems:
        print(f"- **Failed:** {problem}")
    log(f"The data, the plot and the logs are in {output}")


def parse_arguments() -> tuple[argparse.Namespace, Plan]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="surehook")
    parser.add_argument("peers", type=Path, help="a build of benches/peers")
    parser.add_argument("--seconds", type=int, default=1800, help="the length of the run; default: %(default)s")
    parser.add_argument("--interval-s", type=int, default=60, help="the time between samples; default: %(default)s")
    parser.add_argument("--per-second", type=int, default=3000, help="events per second; default: %(default)s")
    parser.add_argument("--per-transaction", type=int, default=10, help="events per commit; default: %(default)s")
    parser.add_argument("--output", type=Path, default="target/long-run", help="default: %(default)s")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    plan = Plan(arguments.seconds, arguments.interval_s, arguments.per_second, arguments.per_transaction)
    if arguments.smoke:
        plan = Plan(seconds=12, interval_s=2, per_second=100, per_transaction=10)
    if min(plan.seconds, plan.interval_s, plan.per_second, plan.per_transaction) < 1:
        parser.error("every number must be at least 1")
    if plan.seconds % plan.interval_s:
        parser.error("--seconds must be a multiple of --interval-s")
    for program in ("git", "gnuplot", arguments.binary.absolute(), arguments.peers.absolute()):
        if not shutil.which(program):
            parser.error(f"cannot find {program}")
    needed = plan.disk_bytes + FREE_BYTES_MIN
    if (free := shutil.disk_usage(WORK_DIRECTORY).free) < needed:
        parser.error(
            f"the run needs {needed / 1e9:.1f} GB in {WORK_DIRECTORY}, but only {free / 1e9:.1f} GB are free; "
            "free some space, or lower --seconds or --per-second"
        )
    return arguments, plan


def main() -> int:
    arguments, plan = parse_arguments()
    output = arguments.output.absolute()
    output.mkdir(parents=True, exist_ok=True)
    for name in ("long-run.csv", "long-run.svg"):
        (output / name).unlink(missing_ok=True)
    # A terminated run also removes its database, and reports what it has measured.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    try:
        measure(arguments.binary.absolute(), arguments.peers.absolute(), plan, output, report)
    except (SystemExit, KeyboardInterrupt, Exception) as error:
        report.problems.append(f"The run ended early: {' '.join(str(error).split())} ({type(error).__name__})")
    print_report(report, output)
    return 1 if report.problems else 0


if __name__ == "__main__":
    sys.exit(main())
