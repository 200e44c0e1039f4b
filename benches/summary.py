"""Runs the headline benchmarks and prints the table of docs/performance.md.

Figures are rounded before they are divided, so that a reader can check each ratio.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

SMOKE = ["--rounds", "1", "--seconds", "1", "--deliveries", "200", "--endpoints", "10"]
COLUMNS = ["Measurement", "surehook", "Compared with", "Ratio"]
# The contenders that are tuned for each load, and their products.
SUSTAINED_PEERS = {"river-poll-100": "River", "graphile-poll-100": "graphile_worker"}
BACKLOG_PEERS = {"river": "River", "river-batched": "River", "graphile-256": "graphile_worker"}

# The median of each metric, by contender.
Medians = dict[str, dict[str, float]]


class BenchmarkError(Exception):
    """A benchmark has no valid result."""


@dataclass
class Programs:
    surehook: str
    peers: str
    smoke: bool
    baseline: str | None
    rounds: int | None
    has_gitea: bool

    def options(self, *names: str) -> list[str]:
        """Passes on those of these options that were given."""
        values = {"baseline": self.baseline, "rounds": self.rounds}
        return [f"--{name}={values[name]}" for name in names if values[name] is not None]

    def scenario(self, *arguments: str) -> Medians:
        """Runs a scenario of `peers`, and logs the figures of every round."""
        command = [self.peers, f"--binary={self.surehook}", "--json", "--timeout-s=60", *arguments]
        command += self.options("baseline", "rounds")
        output = subprocess.run(command + (SMOKE if self.smoke else []), stdout=subprocess.PIPE, check=False).stdout
        if not output:
            raise BenchmarkError(f"peers {arguments[0]} printed no report")
        medians: Medians = {}
        for row in json.loads(output)["contenders"]:
            name, rounds = row["contender"], row["rounds"]
            if row["problems"]:
                raise BenchmarkError(f"{name} failed in {row['problems'][0]}")
            medians[name] = {metric: statistics.median(figures[metric] for figures in rounds) for metric in rounds[0]}
            for metric in rounds[0]:
                print(name, metric, *(f"{figures[metric]:.2f}" for figures in rounds), file=sys.stderr)
        return medians

    def script(self, name: str, *options: str) -> list[str]:
        """Runs a benchmark that prints its own rows, and keeps the table's columns of each."""
        command = [sys.executable, "-B", str(Path(__file__).with_name(name)), self.surehook, *options]
        result = subprocess.run(command + ["--smoke"] * self.smoke, stdout=subprocess.PIPE, text=True, check=False)
        if result.returncode != 0:
            raise BenchmarkError(f"{name} failed")
        rows = []
        for line in result.stdout.splitlines():
            # A script can add a column with its own target, which is not published.
            cells = [cell.strip() for cell in line.strip("|").split("|")]
            rows.append(row(*cells[: len(COLUMNS)]))
        return rows


def row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def pushes(programs: Programs) -> list[str]:
    gitea = [] if programs.has_gitea else ["--no-gitea"]
    return programs.script("git_servers.py", *programs.options("baseline", "rounds"), *gitea)


def sustained(programs: Programs) -> list[str]:
    others = SUSTAINED_PEERS | ({"surehook-baseline": "baseline"} if programs.baseline else {})
    medians = programs.scenario("sustained", "--only", ",".join(["surehook", *others]))
    rows = []
    for title, metric, unit, best_of in [
        ("8 producers with one event per transaction, until the last arrival", "deliveries_per_s", "/s", max),
        ("From `COMMIT` to arrival under that load, p50", "p50_ms", " ms", min),
        ("Peak memory of that worker", "worker_peak_mb", " MB", min),
    ]:
        values = {name: round(figures[metric]) for name, figures in medians.items()}
        compared = "; ".join(f"{product} {values[name]:,}" for name, product in others.items())
        ratio = values["surehook"] / best_of(values[name] for name in SUSTAINED_PEERS)
        rows.append(row(title, f"{values['surehook']:,}{unit}", compared, f"{ratio:.2f}"))
    return rows


def backlogs(programs: Programs) -> list[str]:
    names = ["surehook", "surehook-enqueue"]
    if programs.baseline:
        names += [f"{name}-baseline" for name in names]
    medians = programs.scenario("drain", "--only", ",".join([*names, *BACKLOG_PEERS]))
    rates = {name: figures["deliveries_per_s"] for name, figures in medians.items()}
    # Each peer counts with its best configuration.
    peers = {BACKLOG_PEERS[name]: rates[name] for name in sorted(BACKLOG_PEERS, key=rates.__getitem__)}
    compared = "; ".join(f"{name} {rate:,.0f}" for name, rate in sorted(peers.items(), key=lambda peer: -peer[1]))
    rows = []
    for title, name in [
        ("30,000 events from `outbox_publish`, then start `surehook worker`", "surehook"),
        ("The same, already fanned out", "surehook-enqueue"),
    ]:
        ratio = rates[name] / max(peers.values())
        baseline = f"; baseline {rates[f'{name}-baseline']:,.0f}" if programs.baseline else ""
        rows.append(row(title, f"{rates[name]:,.0f}/s", compared + baseline, f"{ratio:.2f}"))
    if programs.baseline:
        for title, metric, unit in [
            ("PostgreSQL CPU for each event of the first backlog", "postgresql_cpu_us", "µs"),
            ("Peak memory of its worker", "worker_peak_mb", "MB"),
        ]:
            new, old = (round(medians[name][metric]) for name in ("surehook", "surehook-baseline"))
            rows.append(row(title, f"{new} {unit}", f"baseline {old}", f"{new / old:.2f}"))
    return rows


def latency(programs: Programs) -> list[str]:
    medians = programs.scenario("steady", "--seconds", "10", "--only", "surehook,river")
    keys = ("p50_ms", "p99_ms", "max_ms")
    ours, river = ([round(medians[name][key], 1) for key in keys] for name in ("surehook", "river"))
    ratios = [own / other for own, other in zip(ours, river, strict=True)]

    def join(values: list[float], digits: int) -> str:
        return " / ".join(f"{value:.{digits}f}" for value in values)

    title = "From `COMMIT` to arrival at 200 events/s, p50 / p99 / max"
    own_ms, river_ms = (round(medians[name]["postgresql_cpu_us"] / 1000, 2) for name in ("surehook", "river"))
    cost = "PostgreSQL CPU for each of those events"
    return [
        row(title, f"{join(ours, 1)} ms", f"River {join(river, 1)}", join(ratios, 2)),
        row(cost, f"{own_ms:.2f} ms", f"River {river_ms:.2f}", f"{own_ms / river_ms:.2f}"),
    ]


def scoped(programs: Programs) -> list[str]:
    figures = programs.scenario("scoped")["surehook"]
    few, many = figures["postgresql_cpu_s"], figures["postgresql_cpu_at_10x_s"]
    title = "PostgreSQL CPU for 2,000 events, each for one of 10,000 `--repo 'CUSTOMER/*'` endpoints"
    return [row(title, f"{many:.2f} s", f"{few:.2f} s with 1,000 endpoints", f"{many / few:.2f}")]


def waiting(programs: Programs) -> list[str]:
    figures = programs.scenario("waiting")["surehook"]
    alone, beside = round(figures["alone_s"], 2), round(figures["beside_s"], 2)
    title = "500 deliveries to five 200 ms receivers, beside 1,000 endpoints that await a retry"
    return [row(title, f"{beside:.2f} s", f"{alone:.2f} s alone", f"{beside / alone:.2f}")]


PARTS: dict[str, Callable[[Programs], list[str]]] = {
    "forge": lambda programs: programs.script("forge_hook.py", *programs.options("baseline")),
    "pushes": pushes,
    "sustained": sustained,
    "latency": latency,
    "backlogs": backlogs,
    "catch-up": lambda programs: programs.script("catch_up.py", *programs.options("baseline")),
    "idle": lambda programs: programs.script("idle.py"),
    "idle-rows": lambda programs: programs.script("idle_rows.py"),
    "scoped": scoped,
    "waiting": waiting,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="surehook")
    parser.add_argument("peers", help="a build of benches/peers")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="default: all")
    parser.add_argument("--baseline", help="another surehook binary, for forge, pushes, sustained, backlogs, catch-up")
    parser.add_argument("--rounds", type=int, help="default: 5 for pushes, and 3 for queues")
    parser.add_argument("--no-gitea", action="store_true", help="leave Gitea out of the pushes")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmarks")
    arguments = parser.parse_args()
    programs = Programs(
        arguments.binary, arguments.peers, arguments.smoke, arguments.baseline, arguments.rounds, not arguments.no_gitea
    )
    rows = [row(*COLUMNS), row(*["---"] * len(COLUMNS))]
    status = 0
    for name in arguments.only:
        start = time.monotonic()
        try:
            new = PARTS[name](programs)
        except BenchmarkError as error:
            new = [row(name, f"failed: {' '.join(str(error).split())}", "", "")]
            status = 1
        # An interrupted run keeps its results.
        print(*new, f"{name} took {time.monotonic() - start:.0f} s", sep="\n", file=sys.stderr)
        rows += new
    print("\n".join(rows))
    return status


if __name__ == "__main__":
    sys.exit(main())
