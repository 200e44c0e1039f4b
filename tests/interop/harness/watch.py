"""A surehook server that can be killed, and the webhooks that it sends for watched repositories."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from .directories import migrated_data_directory
from .history import Push
from .processes import free_port, server, wait_for
from .surehook import Surehook
from .web import Request, recorder


class Watcher:
    """The periodic scan runs only at startup, so every later webhook proves that the change was detected directly."""

    def __init__(self, data: Path, log: Path, requests: list[Request], config: str = "") -> None:
        self.data, self.log, self.requests, self.config = data, log, requests, config
        self.surehook = Surehook([Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", data], free_port())
        self.process = ExitStack()
        self.taken: set[str] = set()

    def serve(self) -> None:
        config, port = self.log.with_suffix(".toml"), self.surehook.port
        config.write_text("[scan]\nevery_s = 3600\n" + self.config)
        command = [*self.surehook.command, "serve", f"--listen=127.0.0.1:{port}", f"--config={config}"]
        self.pid = self.process.enter_context(server(command, port, self.log)).pid
        wait_for("surehook to start", lambda: f"http://127.0.0.1:{port}" in self.log.read_text())

    @contextmanager
    def killed(self) -> Iterator[None]:
        os.kill(self.pid, signal.SIGKILL)
        self.process.close()
        try:
            yield
        finally:
            self.serve()

    def repositories(self) -> dict[str, Any]:
        return {repository["name"]: repository for repository in self.surehook("repo", "list")}

    def discovered(self, name: str) -> str:
        """Waits for a repository and returns its id."""
        return wait_for(f"{name} to be discovered", lambda: self.repositories().get(name))["repository_id"]

    def take(self, name: str, *pushes: Push) -> list[Any]:
        """Waits for as many new webhooks of the repository as there are pushes, and returns them in order of arrival."""

        def new() -> list[Any]:
            events = {request.payload["event_id"]: request.payload for request in self.requests}
            return [e for key, e in events.items() if key not in self.taken and e["repository"]["name"] == name]

        wait_for(f"webhooks of {name} for {pushes}", lambda: len(new()) >= len(pushes))
        events = new()
        self.taken.update(event["event_id"] for event in events)
        return events

    def expect_in_order(self, name: str, *pushes: Push) -> list[Any]:
        """Asserts that the repository's next webhooks are exactly these, in this order, and returns them."""
        events = self.take(name, *pushes)
        actual = [(event["ref"], event["before"], event["after"]) for event in events]
        expected = [(push.ref, push.before, push.after) for push in pushes]
        assert actual == expected, (actual, expected)
        return events

    def expect(self, name: str, *pushes: Push) -> list[Any]:
        """Like `expect_in_order`, but different refs can arrive in any order. Returns the webhooks in the given one."""
        events = self.take(name, *pushes)
        actual = [(event["ref"], event["before"], event["after"]) for event in events]
        expected = [(push.ref, push.before, push.after) for push in pushes]
        assert sorted(actual, key=lambda u: u[0]) == sorted(expected, key=lambda u: u[0]), (actual, expected)
        return [events[actual.index(update)] for update in expected]

    def problems(self, status: int = 0) -> str:
        """The findings of `doctor` about watched and imported repositories."""
        findings = self.surehook("doctor", status=status)["findings"]
        return "\n".join(f["found"] for f in findings if f["check"] in ("watch", "imported") and f["result"] != "ok")

    def gauge(self, name: str) -> int:
        with closing(HTTPConnection("127.0.0.1", self.surehook.port)) as connection:
            connection.request("GET", "/metrics")
            return int(re.findall(rf"^{name} (\d+)$", connection.getresponse().read().decode(), re.MULTILINE)[0])


@contextmanager
def start(log: Path, config: str = "") -> Iterator[Watcher]:
    with migrated_data_directory() as data, recorder() as (url, requests):
        watcher = Watcher(data, log, requests, config)
        with watcher.process:
            watcher.serve()
            watcher.surehook("endpoint", "add", "all", "--repo=*", "--url", url, "--allow-private")
            yield watcher
