"""The binary under test, driven only through its command line."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .directories import migrated_data_directory
from .processes import Command, free_port, run, server, wait_for

SECRET = "interop-secret"


@dataclass
class Surehook:
    command: list[str | Path]
    port: int

    def __call__(self, *args: str, status: int = 0) -> Any:
        return json.loads(run([*self.command, *args, "--json"], status))

    @property
    def status_url(self) -> str:
        return f"http://127.0.0.1:{self.port}/api/v3"


class Repository:
    """A hosted repository `team/NAME` with one endpoint, `NAME`."""

    def __init__(self, surehook: Surehook, name: str) -> None:
        self.surehook = surehook
        self.name = name
        self.full_name = f"team/{name}"
        surehook("repo", "create", self.full_name)
        token = surehook("token", "create", "--push", self.full_name, "--note", "team")["token"]
        self.remote = f"http://team:{token}@127.0.0.1:{surehook.port}/{self.full_name}.git"

    def add_endpoint(self, url: str, format_name: str, *options: str, secret: str = SECRET) -> None:
        target = ["--repo", self.full_name, "--url", url, "--format", format_name, "--secret", secret]
        limits = ["--allow-private", "--max-attempts=1", "--timeout=120s"]
        self.surehook("endpoint", "add", self.name, *target, *limits, *options)

    def status_token(self) -> str:
        return self.surehook("token", "create", "--status", self.full_name, "--note", "ci")["token"]

    def build_states(self) -> list[str]:
        """The states of the builds that the endpoint is expected to report, oldest first."""
        return [build["state"] for build in reversed(self.surehook("build", "list", "--endpoint", self.name))]

    def finished_deliveries(self, events: int) -> list[Any]:
        """Waits until `events` events are captured and no delivery is pending."""
        wait_for("events", lambda: len(self.surehook("event", "list", "--repo", self.full_name)) >= events)
        deliveries = ["delivery", "list", "--endpoint", self.name]
        wait_for("deliveries", lambda: not self.surehook(*deliveries, "--state=pending"))
        return self.surehook(*deliveries)

    def attempts(self, delivery: Any) -> list[Any]:
        return self.surehook("delivery", "show", delivery["delivery_id"])["attempt_list"]

    def assert_published(self, events: int) -> None:
        for delivery in self.finished_deliveries(events):
            assert delivery["status"] == "published", self.attempts(delivery)


def all_events(format_name: str) -> list[str]:
    """Returns the options that subscribe an endpoint to every event of its format."""
    return [] if format_name == "gitlab" else [f"--event-type={name}" for name in ("push", "create", "delete")]


@contextmanager
def start(log: Path, *options: str, launcher: Command = ()) -> Iterator[Surehook]:
    with migrated_data_directory() as data:
        surehook = Surehook(
            [*launcher, Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", str(data)], free_port()
        )
        command = [*surehook.command, "serve", f"--listen=127.0.0.1:{surehook.port}", *options]
        with server(command, surehook.port, log):
            wait_for("surehook to start", lambda: f"://127.0.0.1:{surehook.port}" in log.read_text())
            yield surehook
