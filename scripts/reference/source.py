"""Reads numbers from the source code. A name that is missing or ambiguous is an error, never a guess."""

import math
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
KIB, MIB, GIB = 1024, 1024**2, 1024**3
SECONDS = {"secs": 1, "mins": 60, "hours": 3600}


def read(path: str) -> str:
    """Returns a file without its tests. `web/state.rs` stands for `crates/surehook-web/src/state.rs`."""
    crate, _, rest = path.partition("/")
    file = ROOT / f"crates/surehook-{crate}/src/{rest}" if rest else ROOT / path
    return file.read_text("utf-8").split("#[cfg(test)]\nmod tests {")[0]


def find_one(pattern: str, text: str, subject: str) -> str:
    found: list[str] = re.findall(pattern, text, re.MULTILINE)
    if len(found) != 1:
        sys.exit(f"Expected one definition of {subject}, but found {len(found)}. Update scripts/reference.")
    return found[0]


def constant(reference: str) -> int:
    """Evaluates `PATH:NAME`. The name is a constant, a field with a numeric default, or `CONSTANT.field`."""
    path, _, name = reference.partition(":")
    name, _, field = name.partition(".")
    if name.isupper():
        expression = find_one(rf"\b(?:const|static) {name}: [^=]+=\s+([^;]+);", read(path), reference)
    else:
        expression = find_one(rf"\b{name}(?::| =) ((?:\d|Duration::)[^,}}]*)", read(path), reference)
    if field:
        expression = find_one(rf"\b{field}: ([^,}}]+)", expression, reference)
    return evaluate(expression, path)


def literal(path: str, before: str, function: str | None = None) -> int:
    """Returns a number that has no name, given the code in front of it. `function` narrows the search."""
    text = read(path)
    if function:
        text = find_one(rf"\bfn {function}\(([^}}]*)", text, f"`{function}` in {path}")
    return int(find_one(re.escape(before) + r"(\d[\d_]*)", text, f"`{before}` in {path}"))


def evaluate(expression: str, path: str) -> int:
    """Evaluates a product or a shift of integers and of the file's constants. A duration is in seconds."""
    expression = expression.strip()
    if call := re.fullmatch(r"Duration::from_(secs|mins|hours)\((.+)\)", expression):
        return SECONDS[call[1]] * evaluate(call[2], path)
    if call := re.fullmatch(r"Pool::new\((.+)\)", expression):
        return evaluate(call[1], path)
    if shift := re.fullmatch(r"(\d+) << (\d+)", expression):
        return int(shift[1]) << int(shift[2])
    if re.fullmatch(r"\w+( \* \w+)+", expression):
        return math.prod(evaluate(factor, path) for factor in expression.split(" * "))
    if re.fullmatch(r"\d[\d_]*", expression):
        return int(expression)
    if expression == "MIB":
        return MIB
    if re.fullmatch(r"[A-Z_]+", expression):
        return constant(f"{path}:{expression}")
    sys.exit(f"Cannot evaluate `{expression}` in {path}. Update scripts/reference/source.py.")
