"""Renders the tables of metrics from the names, labels and HELP texts in the core's `telemetry` module."""

import re
import sys

from cells import table
from source import ROOT, read

NAME = re.compile(r'"(surehook_\w+|outbox_pending_count)"')
# What follows a name: its HELP text or the variable `help`.
HELP = re.compile(r',\s+(?:"([^"]+)"|help)')
LABELS = re.compile(r'&\[("[^]]*)\]')
# The metrics in `Metrics::new` belong to the process. So do these, which are created for each scrape.
OF_THE_PROCESS = [
    "surehook_log_lines_dropped_total",
    "surehook_loop_age_seconds",
    "surehook_storage_active",
    "surehook_watchdog_messages_total",
]


def tables() -> dict[str, str]:
    sections: dict[str, list[list[str]]] = {"Installation": [], "Endpoints": [], "Process": []}
    for file in (ROOT / "crates/surehook-core/src/telemetry").glob("*.rs"):
        text = read(f"core/telemetry/{file.name}")
        if "prometheus::" not in text:
            continue
        for match in NAME.finditer(text):
            name, before, after = match[1], text[: match.start()], text[match.end() :]
            sections[section(name, file.name, before)].append(row(name, before, after))
    return {title: table(["Name", "Meaning"], sorted(rows)) for title, rows in sections.items()}


def section(name: str, file: str, before: str) -> str:
    if file == "endpoints.rs":
        return "Endpoints"
    function = re.findall(r"\bfn (\w+)", before)[-1]
    return "Process" if function == "new" or name in OF_THE_PROCESS else "Installation"


def row(name: str, before: str, after: str) -> list[str]:
    argument = HELP.match(after)
    if argument is None:
        sys.exit(f"Cannot find the HELP text of {name}. Pass it directly after the name.")
    meaning = argument[1] or re.findall(r'let help =\s+"([^"]+)";', before)[-1]
    # The labels are the first list of strings before the next metric.
    listed = LABELS.search(NAME.split(after)[0].split("\n\n")[0])
    labels = ",".join(re.findall(r"\w+", listed[1])) if listed else ""
    if name.startswith("surehook_endpoint_"):
        labels = "endpoint"
    # Counters need no note: a test runs promtool, which requires their suffix and forbids it for other types.
    if before.rstrip().endswith("HistogramOpts::new("):
        meaning += " A histogram."
    return [f"`{name}{{{labels}}}`" if labels else f"`{name}`", meaning]
