"""Operates the machine that runs the container, as its administrator would."""

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from harness.processes import run

ROOT = Path(__file__).parents[2]
CONTAINER = "surehook-surehook-1"


@dataclass
class Host:
    directory: Path
    environment: dict[str, str]

    def __call__(self, script: str) -> str:
        """Runs a script that must succeed, and returns its output."""
        return run(["bash", "-e", "-o", "pipefail", "-c", script], cwd=self.directory, env=self.environment, input="")

    def surehook(self, arguments: str) -> str:
        return self(f"docker compose exec surehook surehook {arguments}")

    def container_state(self, field: str) -> str:
        return self(f"docker inspect --format '{{{{.State.{field}}}}}' {CONTAINER}")

    def bridge_address(self) -> str:
        """The host's own address on the interface docker0."""
        network = self("ip -4 -brief address show docker0").split()[2]
        return network.split("/")[0]

    @contextmanager
    def container_network(self) -> Iterator[None]:
        """In this block, new sockets and processes share the container's loopback interface."""
        with open("/proc/self/ns/net") as own, open(f"/proc/{self.container_state('Pid')}/ns/net") as container:
            enter_namespace(container)
            try:
                yield
            finally:
                enter_namespace(own)


def enter_namespace(file: IO[str]) -> None:
    # Python has os.setns only from 3.12.
    if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
        raise OSError(ctypes.get_errno(), f"cannot enter {file.name}")
