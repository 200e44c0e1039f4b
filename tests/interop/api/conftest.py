"""A server for the API tests alone, because they compare whole lists and lock a table."""

import pytest
from harness.api import Api
from harness.surehook import start


@pytest.fixture(scope="session")
def prompt_alerts(tmp_path_factory):
    """The option that makes alerts open within a second, and lets every wrong token get its 401."""
    config = tmp_path_factory.mktemp("config") / "surehook.toml"
    config.write_text("[alerts]\nevery_s = 1\n[http]\nauth_failures_per_minute = 0\n")
    return f"--config={config}"


@pytest.fixture(scope="session")
def surehook(tmp_path_factory, prompt_alerts):
    with start(tmp_path_factory.mktemp("surehook") / "log", prompt_alerts) as running:
        yield running


@pytest.fixture(scope="session")
def api(surehook):
    return Api.admin(surehook)
