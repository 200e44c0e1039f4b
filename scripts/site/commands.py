"""Writes the reference of the commands from their --help: one page for each command, with its subcommands."""

import os
import re
import subprocess
import textwrap
from pathlib import Path

# A line such as "Options:", with the indented lines that follow it.
SECTION = re.compile(r"^([A-Z][\w ,()-]*):\n((?:\n* .*\n)+)", re.MULTILINE)
# An option or argument. Its description starts on the same line, or is indented further on the next.
OPTION = re.compile(r"^ {2,6}([-<\[]\S*(?: \S+)*)", re.MULTILINE)
# The help names a page of the manual by its path on the machine that built the binary.
MANUAL_PAGE = re.compile(r"\S*docs/([a-z/-]+\.md)(?:\\(#[a-z-]+))?(?:\s+in\s+surehook's\s+source\s+code)?")
SUBCOMMAND = re.compile(r"^  ([a-z][a-z-]*)  ", re.MULTILINE)


def write_pages(binary: Path, source: Path) -> list[str]:
    """Returns the entries for the table of contents."""
    directory = source / "commands"
    directory.mkdir()
    text = read_help(binary, [])
    (directory / "index.md").write_text(render([], text))
    entries = ["- [All commands](commands/index.md)"]
    for name in sorted(subcommands(text)):
        (directory / f"{name}.md").write_text(render_with_subcommands(binary, [name]))
        entries.append(f"  - [{name}](commands/{name}.md)")
    return entries


def read_help(binary: Path, command: list[str]) -> str:
    # The help shows the values of the caller's variables, which must not be published.
    environment = {"SUREHOOK_CONFIG": os.devnull}
    text = subprocess.check_output([binary, "help", *command], env=environment, text=True)
    return re.sub(r"\[env: (\w+)=[^]]*\]", r"[env: \1]", text)


def subcommands(text: str) -> list[str]:
    if not re.search(r"^Usage: .*[<\[]COMMAND[>\]]$|^Commands:$", text, re.MULTILINE):
        return []
    return [name for name in SUBCOMMAND.findall(text) if name != "help"]


def render_with_subcommands(binary: Path, command: list[str]) -> str:
    text = read_help(binary, command)
    below = [render_with_subcommands(binary, [*command, name]) for name in subcommands(text)]
    return "\n".join([render(command, text), *below])


def render(command: list[str], text: str) -> str:
    heading = f"{'##' if len(command) > 1 else '#'} {' '.join(['surehook', *command])}"
    about, _, rest = text.partition("Usage: ")
    usage, _, rest = rest.partition("\n\n")
    parts = [heading, escape(about), code_block(re.sub(r"\n +", "\n", usage))]
    before, *sections = SECTION.split(rest)
    parts.append(prose(before))
    for title, body, after in zip(sections[::3], sections[1::3], sections[2::3], strict=True):
        if OPTION.match(body):
            content = option_list(body)
        elif SUBCOMMAND.match(body) and subcommands(text):
            content = subcommand_table(command, body)
        else:
            content = code_block(body)
        if content:
            parts += [f"**{title}**", content]
        parts.append(prose(after))
    return MANUAL_PAGE.sub(r"[the manual](../docs/\1\2)", "\n\n".join(parts)) + "\n"


def option_list(body: str) -> str:
    _, *parts = OPTION.split(body)
    definitions = []
    for option, description in zip(parts[::2], parts[1::2], strict=True):
        if option not in ("-h, --help", "-V, --version"):
            lines = [line.strip() for line in escape(description).splitlines() if line.strip()]
            definitions.append(f"`{option}`\n: " + "\n  ".join(lines))
    return "\n\n".join(definitions)


def subcommand_table(command: list[str], body: str) -> str:
    _, *parts = SUBCOMMAND.split(body)
    rows = ["| Command | Purpose |", "|---|---|"]
    for name, purpose in zip(parts[::2], parts[1::2], strict=True):
        if name != "help":
            link = "-".join(["#surehook", *command, name]) if command else f"{name}.md"
            rows.append(f"| [`{name}`]({link}) | {escape(' '.join(purpose.split()))} |")
    return "\n".join(rows)


def prose(text: str) -> str:
    return re.sub(
        r"^Global options: .*", "The [global options](index.md) also apply.", escape(text), flags=re.MULTILINE
    )


def code_block(text: str) -> str:
    return f"```text\n{textwrap.dedent(text).strip()}\n```"


def escape(text: str) -> str:
    """Help is plain text, in which only backticks have the same meaning as in Markdown."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"[\\*_<>\[\]|#~&]", r"\\\g<0>", part) for part in parts[::2]]
    return "`".join(parts)
