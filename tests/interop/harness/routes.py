"""Finds every route of a server: in its OpenAPI document, in its routers' source, and in the parsers behind wildcards."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .api import PREFIX, Api

CRATES = Path(__file__).parents[3] / "crates"
WEB = CRATES / "surehook-web/src"
ROUTERS = [WEB, CRATES / "surehook/src/server"]


@dataclass(frozen=True)
class Operation:
    method: str
    # With placeholders in braces.
    path: str
    is_documented: bool = False
    takes_limit: bool = False

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


def every_operation(api: Api) -> list[Operation]:
    paths = {*router_paths(), *status_paths(), *git_paths()}
    # The source does not show a route's methods simply, and a refusal is an answer too.
    others = [Operation(method, path) for path in sorted(paths) for method in ("GET", "POST")]
    return [*documented(api), *others]


def documented(api: Api) -> Iterator[Operation]:
    for path, item in api("GET", "/openapi.json")["paths"].items():
        for method, operation in item.items():
            takes_limit = any(parameter["name"] == "limit" for parameter in operation.get("parameters", []))
            yield Operation(method.upper(), PREFIX + path.removeprefix(PREFIX), True, takes_limit)


def router_paths() -> Iterator[str]:
    for file in sorted(file for directory in ROUTERS for file in directory.rglob("*.rs")):
        source = file.read_text().partition("#[cfg(test)]")[0]
        for argument in re.findall(r"\.route\(\s*([^,]+),", source):
            yield resolve(argument, source)


def resolve(argument: str, source: str) -> str:
    """The value of a string literal, a constant, or a `format!` of those. Fails on any other expression."""
    if match := re.fullmatch(r'"(.*)"', argument):
        return match[1]
    if match := re.fullmatch(r'&format!\("(.*)"\)', argument):
        text = re.sub(r"\{([A-Z_]+)\}", lambda name: constant(name[1], source), match[1])
        return text.replace("{{", "{").replace("}}", "}")
    assert re.fullmatch(r"[A-Z_]+", argument), f"cannot find the path of .route({argument}, …)"
    return constant(argument, source)


def constant(name: str, source: str) -> str:
    definition = rf'const {name}: &str = "(/.*)";'
    found = re.findall(definition, source)
    found = found or [
        path for file in CRATES.glob("*/src/**/*.rs") for path in re.findall(definition, file.read_text())
    ]
    assert len(found) == 1, f"cannot find the constant {name}"
    return str(found[0])


def status_paths() -> Iterator[str]:
    """One path for each arm of the matches that parse GitHub's API."""
    for word in re.findall(r'\((?:true|false), "(\w*)"\) =>', (WEB / "github/mod.rs").read_text()):
        yield f"/api/v3/{word}"
    for pattern in re.findall(r"\((?:true|false), \[(.*?)\]\)", (WEB / "github/route.rs").read_text()):
        parts = [part for part in pattern.split(", ") if part not in ("", "..")]
        segments = [part.strip('"') if part.startswith('"') else "{commit}" for part in parts]
        yield "/".join(["/api/v3/repos/{repository}", *segments])


def git_paths() -> Iterator[str]:
    """The paths in the table that tests the parser of Git's URLs."""
    source = (WEB / "git/route.rs").read_text()
    for path in set(re.findall(r'\("/(?:g/)?a(?:\.git)?(/[^"]+)"', source)):
        yield f"/{{repository}}.git{path}"
    for service in set(re.findall(r"service=(git-[\w-]+)", source)):
        yield f"/{{repository}}.git/info/refs?service={service}"
