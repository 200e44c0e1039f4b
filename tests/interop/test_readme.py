"""Each quick start runs as written after the README's shared block, and prints what its page says that it prints."""

import os
import re
from pathlib import Path

import pytest
from harness.directories import public_directory
from harness.processes import TIMEOUT_S, environment, free_port, server

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
# The links in the README's table of modes.
QUICK_STARTS = {
    "On a forge": "docs/quick-starts/forge.md",
    "On this machine": "docs/quick-starts/watch.md",
    "Hosted by surehook": "#hosted-by-surehook",
    "From your own transactions": "docs/quick-starts/outbox.md",
}

# Stops the services, also after a failed command or a timeout.
STOP_AT_EXIT = "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n"
# An endpoint that the reader adds later in this shell must not inherit the trial's secret.
NO_EXPORTED_SECRET = 'test -z "$(printenv SUREHOOK_SECRET)"\n'
# The receiver starts the build after it has responded.
WAIT_FOR_BUILD = """
until surehook receive log 1 2>/dev/null | grep -x "building $(git rev-parse HEAD)"; do sleep 0.1; done
surehook receive list
"""


def readme_section(heading):
    """The README's text between this heading and the next."""
    [section] = re.findall(rf"^#+ {heading}\n(.*?)^##+ ", README, re.MULTILINE | re.DOTALL)
    return section


def quick_start(title):
    """The text of a quick start, which is a page or a section of the README."""
    link = QUICK_STARTS[title]
    if link.startswith("#"):
        return readme_section(title)
    return (ROOT / link).read_text(encoding="utf-8")


def blocks(text, language):
    found = re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    assert found, f"no {language} block in {text}"
    return "".join(found)


def starts_its_own_server(text):
    return "surehook serve --listen 127.0.0.1:8080" in blocks(text, "sh")


def comparable_lines(text):
    """The lines of an output, without commit ids, ages and column widths."""
    text = re.sub(r"\b[0-9a-f]{7}\b", "COMMIT", text)
    text = re.sub(r"\b(\d+ \w+ )+ago\b|\b(just )?now\b", "AGE", text)
    return [" ".join(line.split()) for line in text.splitlines()]


class Trial:
    """A reader who pastes the shared block, and then the blocks of one quick start, into one shell."""

    def __init__(self, home, log):
        self.home = home
        self.log = log
        self.replacements = {"/var/tmp/surehook-trial": f"{home}/trial"}
        for port in (8080, 9000, 9001):
            self.replacements[str(port)] = str(free_port())

    def localize(self, script):
        placeholders = "|".join(re.escape(placeholder) for placeholder in self.replacements)
        script = re.sub(placeholders, lambda found: self.replacements[found[0]], script)
        assert set(re.findall(r"https?://(?:[^/@\s]+@)?([^/:\s]+)", script)) <= {"127.0.0.1"}, script
        # Without --url, a connection would go to a real service.
        assert all(" --url http://127.0.0.1:" in line for line in re.findall("forge add .*", script)), script
        return script

    def follow(self, title, before="", after=""):
        """Runs a quick start between the test's own commands, checks its result, and returns the output."""
        text = quick_start(title)
        shared = "" if starts_its_own_server(text) else blocks(readme_section("Quick start"), "sh")
        script = self.localize(shared) + before + self.localize(blocks(text, "sh"))
        command = ["bash", "-eu", "-c", STOP_AT_EXIT + script + NO_EXPORTED_SECRET + after]
        binaries = Path(os.environ["SUREHOOK_BINARY"]).absolute().parent
        variables = environment(PATH=f"{binaries}:{os.environ['PATH']}", HOME=self.home, GIT_TERMINAL_PROMPT="0")
        with server(command, None, self.log, cwd=self.home, env=variables) as shell:
            status = shell.wait(2 * TIMEOUT_S)
        output = self.log.read_text()
        assert status == 0, output
        for line in comparable_lines(blocks(text, "text")):
            assert line in comparable_lines(output), output
        return output


def complaints(output):
    return re.findall(r"^.*(?:Z +(?:WARN|ERROR) |[Ww]arning:|[Ee]rror:).*", output, re.MULTILINE)


@pytest.fixture
def trial(tmp_path):
    with public_directory() as home:
        yield Trial(str(home), tmp_path / "output")


@pytest.mark.readme
def test_the_table_offers_every_quick_start():
    links = re.findall(r"^\| [^|[]*\[([^]]+)\]\(([^)]+)\)", readme_section("Modes"), re.MULTILINE)
    assert dict(links) == QUICK_STARTS
    for page in (ROOT / "docs/quick-starts").glob("*.md"):
        assert f"docs/quick-starts/{page.name}" in QUICK_STARTS.values()
        text = page.read_text(encoding="utf-8")
        assert starts_its_own_server(text) or "](../../README.md#quick-start)" in text


@pytest.mark.readme
@pytest.mark.parametrize("title", ["On this machine", "Hosted by surehook"])
def test_a_push_is_built(trial, title):
    assert complaints(trial.follow(title, after=WAIT_FOR_BUILD)) == []


@pytest.mark.readme
def test_only_the_committed_event_is_delivered(trial):
    wait_for_delivery = """
until surehook delivery list --endpoint billing --state delivered | grep order-17; do sleep 0.1; done
surehook event list
"""
    output = trial.follow("From your own transactions", after=wait_for_delivery)
    assert "order-16" not in output
    assert complaints(output) == []
