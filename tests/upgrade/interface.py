"""Describes a binary's external interface as lines of text."""

import json
import re

import formats
import openapi
import sql_objects
from installation import Installation, http
from scenario import Scenario
from scenario_2 import WATCHED
from scenario_6 import REPORTED

WEBHOOK_ENDPOINTS = ("rotating", "alerts", "pager", "github", "gitea", "gitlab", "slack", "invoices", "notices")
# The kinds of lines that `declared` returns. The others come from `observed`.
DECLARED_KINDS = ("cli ", "env ", "config ", "api ", "sql ")
# The payloads of these events have fields that the newer ones on the first page lack.
RARE_EVENTS = f"""
SELECT event_id FROM outbox_events
 WHERE starts_with(event_type, 'surehook.relay.') OR event_type = 'surehook.endpoint.disabled' OR is_erased
    OR aggregate_name = '{REPORTED}'"""


def declared(site: Installation) -> set[str]:
    """The help, the settings, the OpenAPI document and the SQL objects of a new installation."""
    site.migrate()
    lines = {*command_line(site), *sql_objects.read_catalog(site)}
    for key, setting in site.cli("config show")["settings"].items():
        lines.update(fields(f"config {key}", setting["value"]))
    _, address = site.start("serve")
    status, document, _ = http(f"http://{address}/api/v1/openapi.json")
    assert status == 200, document
    return lines | set(openapi.describe(json.loads(document)))


def observed(site: Installation) -> set[str]:
    """The JSON output, routes, webhooks and metrics that the newest scenario causes."""
    lines = set(metric_names(exercise(site)))
    for line, output in site.outputs:
        lines.update(output_facts(line, output))
    for endpoint in WEBHOOK_ENDPOINTS:
        for request in site.receiver.received(endpoint):
            lines.update(f"webhook {endpoint} header {name}" for name in request["headers"])
            lines.update(fields(f"webhook {endpoint} $", json.loads(request["body"])))
    return lines


def exercise(site: Installation) -> str:
    """Runs the newest scenario. Returns the metrics page."""
    site.start_receiver()
    scenario = Scenario(formats.numbers()[-1], site)
    scenario.populate()
    scenario.inspect()
    # The entries of the earlier scenarios are no longer on the first page.
    site.cli("audit list --limit 200")
    watched_push = site.cli(f"event list --repo {WATCHED}")[0]
    site.cli(f"event show {watched_push['event_id']}")
    for event_id in site.sql(RARE_EVENTS).split():
        site.cli(f"event show {event_id}")
    # The replay of the second push to `main` outdates the dead letter of the first.
    rejecting = "(SELECT endpoint_id FROM endpoints WHERE name = 'rejecting')"
    second_push = site.sql(f"SELECT delivery_id FROM outbox_dlq WHERE endpoint_id = {rejecting} AND seq = 2")
    site.cli(f"dlq replay {second_push}")
    site.cli("dlq replay --endpoint rejecting --dry-run")
    server, address = scenario.drain()
    # Only an alert has the field `alert`, and timing decides whether one is on an unfiltered first page.
    page = site.cli("delivery list --event-type surehook.alert")[0]
    assert isinstance(page["alert"], str)
    site.cli(f"event list --aggregate {page['aggregate_id']}")
    site.cli(f"event show {page['event_id']}")
    # Not every page names repositories.
    of_builds = "outbox_events WHERE starts_with(aggregate_id, 'surehook.alerts/build_missing/')"
    site.cli("event show " + site.sql(f"SELECT event_id FROM {of_builds} ORDER BY created_at LIMIT 1"))
    return scenario.operate(server, address)


def is_documented(line: str, pages: list[str]) -> bool:
    """Whether users are shown the line's name. The manual's `pages` show only some SQL objects and routes."""
    match line.split():
        case ["sql", _, name, *_]:
            words = name.partition("(")[0].split(".")
            # The other tables share their names with commands and settings.
            has_own_name = words[0].startswith(("outbox_", "surehook_"))
            return has_own_name and any(all(re.search(rf"\b{word}\b", page) for word in words) for page in pages)
        case ["route", _, route, _]:
            return any(route in page for page in pages)
    return True


def output_facts(line, output):
    match line.split():
        case ["GET", route] if isinstance(output, int):
            return [f"route GET {route} {output}"]
        case ["config", "show", *_]:
            return fields("json config show $", output | {"settings": list(output["settings"].values())})
        case ["backup", *_]:
            return fields("json backup $", output)
        case words:
            command = words[:2] + sorted({"--dry-run", "--detach"} & set(words))
            return fields(f"json {' '.join(command)} $", output)


def is_still_available(site, line, current):
    """Whether the current build has what a line of the snapshot describes."""
    if line in current:
        return True
    if line.startswith("api "):
        return openapi.is_implied(line, current)
    if line.endswith(" null"):
        return any(other.startswith(line.removesuffix("null")) for other in current)
    # The variable of a global option applies to every command, although only the first page of the help lists it.
    if line.startswith("env "):
        return f"env {line.split()[-1]}" in current
    # A name may still be accepted although the help no longer lists it.
    if line.startswith("cli "):
        words = line.split()[1:]
        if words[-1].endswith("="):
            command = [site.binary, *words[:-1], words[-1][:-1]]
            if "a value is required" in site.attempt(*command).stderr:
                return True
            # A value may have become optional, as long as the flag still takes the next word.
            return "invalid value '?' for '--" in site.attempt(*command, "?").stderr
        return site.attempt(site.binary, *words, "--help").returncode == 0
    return False


def command_line(site, words=()):
    text = site.run(site.binary, *words, "--help")
    if words:
        text = text.partition("Global options:")[0]
    prefix = " ".join(["cli", *words])
    for option in re.split(r"^ {2,6}(?:-\w, )?(?=--)", text, flags=re.MULTILINE)[1:]:
        option = " ".join(option.split())
        flag, value = re.match(r"(--[\w-]+)( <)?", option).groups()
        if flag not in ("--help", "--version"):
            yield f"{prefix} {flag}{'=' if value else ''}"
        for choices in re.findall(r"\[possible values: ([^]]+)]", option):
            yield from (f"{prefix} {flag}={choice}" for choice in choices.split(", "))
        yield from (f"{prefix} {flag}={choice}" for choice in re.findall(r"(?<= - )(\w+):", option))
        yield from (" ".join(["env", *words, name]) for name in re.findall(r"\[env: (\w+)", option))
    commands = text.partition("Usage:")[2].partition("\nOptions:")[0]
    for command in re.findall(r"^  ([a-z-]+)  ", commands, re.MULTILINE):
        if command != "help":
            yield f"{prefix} {command}"
        # `drill` passes its arguments to another program.
        if command not in ("help", "drill"):
            yield from command_line(site, (*words, command))


def metric_names(page):
    yield from (f"metric {typed}" for typed in re.findall(r"^# TYPE (.+)", page, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)}", page, re.MULTILINE):
        yield from (f"metric {name} label {label}" for label in re.findall(r'(\w+)="', labels))


def fields(path, value):
    kinds = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}
    yield f"{path} {kinds.get(type(value), 'null')}"
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields(f"{path}.{name}", member)
    elif isinstance(value, list):
        for element in value:
            yield from fields(f"{path}[]", element)
