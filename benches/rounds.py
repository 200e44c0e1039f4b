"""Runs the scenarios of `peers`, and summarizes the rounds of any benchmark.

The machine's speed drifts, so only figures of the same round are divided. Rounds of 10, 40 and 30 beside a peer's
20, 20 and 10 have the ratios 0.5, 2 and 3, which are printed as "2.00 (0.50-3.00)": their median and their range.
"""

import json
import subprocess
from statistics import median
from typing import TypedDict

ROUNDS = 5
SMOKE = ["--rounds=1", "--seconds=1", "--deliveries=200", "--endpoints=10"]

# The value of each metric in every round.
Figures = dict[str, list[float]]


class BenchmarkError(Exception):
    """A benchmark has no valid result."""


class Runs(TypedDict):
    """One contender in the output of `peers --json`."""

    contender: str
    rounds: list[dict[str, float]]
    problems: list[str]


def run_scenario(peers: str, scenario: str, options: list[str]) -> list[Runs]:
    command = [peers, scenario, "--json", "--timeout-s=60", *options]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout
    if not output:
        raise BenchmarkError(f"peers {scenario} printed no report")

    report: list[Runs] = json.loads(output)["contenders"]
    return report


def figures_by_contender(report: list[Runs]) -> dict[str, Figures]:
    """Fails if any round did, because the remaining rounds would flatter that contender."""
    figures = {}
    for runs in report:
        name = runs["contender"]
        if runs["problems"]:
            problem = " ".join(runs["problems"][0].split())
            raise BenchmarkError(f"{name} failed in {problem}")

        rounds = runs["rounds"]
        figures[name] = {metric: [each[metric] for each in rounds] for metric in rounds[0]}
    return figures


def ratios(ours: list[float], theirs: list[float]) -> list[float]:
    return [own / other for own, other in zip(ours, theirs, strict=True)]


def with_range(values: list[float], digits: int = 2) -> str:
    return f"{median(values):,.{digits}f} ({min(values):,.{digits}f}\N{EN DASH}{max(values):,.{digits}f})"


def ratio_cell(ours: list[float], theirs: list[float]) -> str:
    return with_range(ratios(ours, theirs))
