"""Describes a binary's external interface as lines of text. A later build may only add lines."""

import json
import re

import openapi
import sql_objects
from installation import DATABASES

WEBHOOK_ENDPOINTS = ("rotating", "alerts", "pager", "github", "gitea", "gitlab", "slack", "invoices", "notices")
MIGRATIONS = "SELECT format('sql migration %s %s %s', component, name, text_hash) FROM surehook_migrations"


def describe(site, metrics):
    """The interface that the scenario exercised in `site`."""
    lines = {*command_line(site), *metric_names(metrics)}
    lines.update(sql_objects.promised_by(sql_objects.read_catalog(site)).permanent)
    for database in DATABASES:
        lines.update(site.sql(MIGRATIONS, database).splitlines())
    for line, output in site.outputs:
        lines.update(output_facts(line, output))
    for endpoint in WEBHOOK_ENDPOINTS:
        for request in site.receiver.received(endpoint):
            lines.update(f"webhook {endpoint} header {name}" for name in request["headers"])
            lines.update(fields(f"webhook {endpoint} $", json.loads(request["body"])))
    return lines


def output_facts(line, output):
    match line.split():
        case ["openapi"]:
            return openapi.describe(output)
        case ["GET", route] if isinstance(output, int):
            return [f"route GET {route} {output}"]
        case ["config", "show", *_]:
            settings = output["settings"]
            keys = (fact for key, setting in settings.items() for fact in fields(f"config {key}", setting["value"]))
            return [*keys, *fields("json config show $", output | {"settings": list(settings.values())})]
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
    # An alias or a deprecated name is accepted although the help no longer lists it.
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
