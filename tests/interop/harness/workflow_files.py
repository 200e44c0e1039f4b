"""Draws workflow files for Actions. It knows their syntax, and nothing about which updates start them."""

import json
import random
import re
from typing import Any

# A whole path in this directory would be taken for a link to the manual.
DOCS = "docs"
PATHS = [
    *["README.md", "Dockerfile", "src.c", ".gitignore", ".config/lint.yml", f"my{DOCS}/plan.md", "Docs/old.MD"],
    *[f"{DOCS}/{name}" for name in ("guide.md", "read me.md", "naïve.md", "api/index.md", "api/v1/logo.png")],
    *["src/app.c", "src/README.md", "src/lib/util.c", "src/lib/util.h", "src/lib/docs/notes.txt"],
    *["web/package.json", "web/src/app.js", "web/src/app.test.js", "web/Dockerfile", "2024/report.txt"],
]
# The branches that exist from the start. YAML would read the last as a number.
LASTING_BRANCHES = ["main", "develop", "release/2.x", "1.10"]
# Each `{}` gets a number.
NEW_BRANCHES = ["feature/login-{}", "feature/ui/menu-{}", "fix-{}", "release/{}.0", "v{}", "{}.1", "Main{}"]
NEW_TAGS = ["v1.{}.0", "v{}", "v2.{}.0-rc1", "web/v1.{}", "{}.10", "nightly-{}"]

JOBS = "jobs:\n  test: {runs-on: linux, steps: [{run: 'true'}]}\n"
OTHER_EVENTS: dict[str, list[Any]] = {
    "workflow_dispatch": [None, {"inputs": {"reason": {"description": "Why", "required": False}}}],
    "schedule": [[{"cron": "30 4 * * 1"}]],
    "release": [None, {"types": ["published"]}],
    "merge_group": [None],
    "workflow_call": [None],
}
TYPES = [
    ["opened", "synchronize", "reopened"],
    ["opened", "synchronize", "reopened", "ready_for_review"],
    ["synchronize", "labeled", "opened"],
    ["closed"],
    ["labeled", "unlabeled"],
]
# Forges reject these, or differ on them.
DOUBTFUL_TRIGGERS = [
    "{push: {branches: &names [main, develop]}, pull_request: {branches: *names}}",
    "{push: {branch: [main]}, pull_request: {path: ['src/**']}}",
    "{push: {paths: ['src/**', 'docs/**'], paths-ignore: ['**.md']}}",
    "{push: {branches: ['**'], branches-ignore: [develop]}}",
    "{push: {paths: []}, pull_request: {branches: []}}",
    "{push: {branches: }, pull_request: {types: }}",
    "{push: {paths: ['src/*.[ch]', 'web/**.jsx?']}}",
    "{push: {paths: ['/src/**', 'docs/']}}",
    "{push: {branches-ignore: ['release/**', '!release/2.x']}}",
    "{push: {branches: ['!main']}}",
    "{push: {branches: ['{main,develop}']}}",
    "{push: {types: [opened]}, pull_request: {tags: ['*']}}",
    "{push: [main], pull_request: main}",
    "{push: , workflow_dispatch: true}",
    "{push: , workflow_dispatch: {inputs: }}",
    "{push: , workflow_call: {inputs: {version: {type: string}}}}",
    "{push: , schedule: {cron: '30 4 * * 1'}}",
    "{push: , schedule: ['30 4 * * 1']}",
    "{push: , release: [published]}",
    "{push: , push: {branches: [main]}}",
    "{pull_request: {types: [opened]}}",
    "{pull_request: {types: [synchronize, reopened]}}",
    "{pull_request: {types: ['*']}}",
    "[push, {pull_request: {branches: [main]}}]",
    "[push",
]


def ordinary(rng: random.Random) -> str:
    """A valid file."""
    name = rng.choice(["", "name: Build\n", "name: 'Test: all'\n"])
    key = rng.choice(["on", "on", "on", "'on'", '"on"'])
    return f"{name}{key}:{to_yaml(rng, trigger(rng), 1)}\n{JOBS}"


def with_trigger(on: str) -> str:
    return f"on: {on}\n{JOBS}"


def mixture(rng: random.Random, count: int) -> list[str]:
    """One of these files is doubtful."""
    return [with_trigger(rng.choice(DOUBTFUL_TRIGGERS)), *(ordinary(rng) for _ in range(count - 1))]


def trigger(rng: random.Random) -> Any:
    events = rng.choice([["push"], ["pull_request"], ["push", "pull_request"], ["pull_request", "push"]])
    form = rng.choices(["word", "list", "map"], [1, 1, 20])[0]
    if form == "word":
        return rng.choice([*events, "workflow_dispatch"])
    if form == "list":
        return events + rng.sample(["workflow_dispatch", "release"], rng.randint(0, 2))

    entries = [(event, filters(rng, event) or None) for event in events]
    if rng.random() < 0.3:
        other = rng.choice(list(OTHER_EVENTS))
        entries.insert(rng.randint(0, len(entries)), (other, rng.choice(OTHER_EVENTS[other])))
    return dict(entries)


def filters(rng: random.Random, event: str) -> dict[str, Any]:
    shares = {"branches": 0.55, "tags": 0.25 if event == "push" else 0, "paths": 0.75}
    drawn: dict[str, Any] = {}
    for subject, share in shares.items():
        if rng.random() >= share:
            continue
        patterns = [pattern(rng, subject) for _ in range(rng.randint(1, 3))]
        is_ignoring = rng.random() < 0.25
        if not is_ignoring and rng.random() < 0.35:
            patterns.insert(rng.randint(1, len(patterns)), "!" + pattern(rng, subject))
        is_scalar = len(patterns) == 1 and rng.random() < 0.4
        drawn[subject + ("-ignore" if is_ignoring else "")] = patterns[0] if is_scalar else patterns

    if event == "pull_request" and rng.random() < 0.25:
        drawn["types"] = rng.choice(TYPES)
    return drawn


def pattern(rng: random.Random, subject: str) -> str:
    """Blurs a name that can occur, so that the pattern matches some names and nearly matches others."""
    if subject == "paths":
        return with_wildcards(rng, rng.choice(PATHS))

    names = NEW_TAGS if subject == "tags" else rng.choice([LASTING_BRANCHES, NEW_BRANCHES])
    name = rng.choice(names).format(rng.randint(1, 20))
    form = rng.choice(["exact", "wildcards", "wildcards", "digits", "repetition"])
    if form == "wildcards":
        return with_wildcards(rng, name)
    if form == "digits":
        return re.sub("[0-9]+", lambda _: rng.choice(["[0-9]+", "[0-9]+", "[0-9]", "[12][0-9]?"]), name)
    if form == "repetition":
        end = rng.randint(1, len(name))
        return name[:end] + rng.choice(["?", "+", "s?", "[a-z]?"]) + name[end:]
    return name


def with_wildcards(rng: random.Random, name: str) -> str:
    *directories, last = name.split("/")
    start = "".join(f"{directory}/" for directory in directories[: rng.choice([0, 1, 1, 1, 2, 3])])
    ending = last[last.rfind(".") :] if "." in last else last[-2:]
    cut = rng.randint(1, len(name))
    return rng.choice(
        [
            name,
            f"{start}*",
            f"{start}**",
            f"{start}**/*",
            f"{start}*/{last}",
            f"{start}**/{last}",
            f"{start}*{ending}",
            f"{start}**{ending}",
            f"{start}**/*{ending}",
            f"**/{rng.choice(name.split('/'))}/**",
            f"{name[:cut]}*",
            f"{name[:cut]}**",
        ]
    )


def to_yaml(rng: random.Random, value: Any, depth: int) -> str:
    """The text that follows a key's colon, in one of the usual styles."""
    indent = "\n" + "  " * depth
    if value is None:
        return rng.choice(["", "", " # always", " ~", " {}"])
    if isinstance(value, dict):
        return "".join(f"{indent}{key}:{to_yaml(rng, inner, depth + 1)}" for key, inner in value.items())
    if isinstance(value, list) and rng.random() < 0.5:
        return "".join(f"{indent}- {scalar(rng, item)}" for item in value)
    if isinstance(value, list):
        return f" [{', '.join(scalar(rng, item) for item in value)}]"
    return f" {scalar(rng, value)}"


def scalar(rng: random.Random, value: Any) -> str:
    if not isinstance(value, str):
        return json.dumps(value)
    needs_quotes = not re.fullmatch(r"[\w.][\w./*+-]*", value)
    quote = rng.choice(["'", '"'] if needs_quotes else ["", "", "'"])
    return f"{quote}{value}{quote}"
