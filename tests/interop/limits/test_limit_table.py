"""The suite's premises: it covers the table, and the memory cap is real."""

import re
import signal
import tomllib

import pytest
from harness.installation import stderr_of
from harness.limits import COVERED, DOCS, LIMITS, MEMORY_CAP, MIB, read_rows

pytestmark = pytest.mark.limits


def test_every_row_has_a_test():
    assert sorted(COVERED) == sorted(row[0] for row in read_rows())


def test_configurable_limits_are_the_defaults():
    # Another test compares that page with the code.
    blocks = re.findall(r"```toml\n(.*?)```", (DOCS / "configuration.md").read_text(), re.DOTALL)
    defaults = tomllib.loads(max(blocks, key=len))
    for name, _, setting, _ in read_rows():
        if setting:
            section, key = setting.strip("`").split(".")
            assert defaults[section][key] == LIMITS[name]


def test_the_cap_stops_a_process_that_exceeds_it(surehook, receiver):
    # A template's values have no limit of their own.
    values = "".join(f"{{% set v{n} = after * {64 * MIB // 40} %}}" for n in range(MEMORY_CAP // (64 * MIB) + 1))
    options = ["--repo=*", f"--url=http://127.0.0.1:{receiver}/", "--allow-private", f"--template={values}1"]
    assert "memory allocation of" in stderr_of(surehook, "endpoint", "add", "greedy", *options, status=-signal.SIGABRT)
