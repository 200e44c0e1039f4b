"""Process trees that stand for machines, and the means to wait for them."""

import os
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import psutil

Command = Sequence[str | Path]

PATIENCE_S = 120
# The caller's database, proxy and Git settings must not apply.
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    # No server contacts its public_url, which names a host outside the drill.
    "TEST_TIMINGS": "public_url_delay=86400000",
    "LANG": "C.UTF-8",
    "SUREHOOK_CONFIG": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_TERMINAL_PROMPT": "0",
} | {f"GIT_{role}_{part}": "drill" for role in ("AUTHOR", "COMMITTER") for part in ("NAME", "EMAIL")}
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Failure(Exception):
    """A command failed, or something did not happen in time."""


def run(command: Command, timeout_s: float = PATIENCE_S) -> str:
    """Returns a command's output. After the timeout, kills it together with its children."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=pipe, stderr=pipe, text=True, process_group=0) as process:
        try:
            output, errors = process.communicate(timeout=timeout_s)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise Failure(f"{command[0]} did not finish in {timeout_s} s") from None
    if process.returncode != 0:
        raise Failure(f"{command[0]} exited with {process.returncode}: {errors.strip()}")
    return output.strip()


def get(url: str, token: str = "") -> tuple[int, bytes]:
    """Returns the status and body of a response, or status 0 if there is none within 3 seconds."""
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    try:
        with DIRECT.open(request, timeout=3) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, b""
    except OSError, HTTPException:
        return 0, b""


def wait_for[T](description: str, poll: Callable[[], T | None]) -> T:
    """Returns the first true value of `poll`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := poll()):
        if time.monotonic() > deadline:
            raise Failure(f"waited {PATIENCE_S} s for {description}")
        time.sleep(0.5)
    return value


def free_ports(count: int) -> list[int]:
    """Returns ports below the ephemeral range, so that no connection takes one while its server is down."""
    ports: list[int] = []
    while len(ports) < count:
        port = 20000 + int.from_bytes(os.urandom(2)) % 12000
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            if port not in ports:
                ports.append(port)
    return ports


def suspend(roots: list[psutil.Process]) -> list[psutil.Process]:
    """Stops processes and their descendants, parents first so that none escapes, and returns them all."""
    stopped: list[psutil.Process] = []
    while roots:
        process = roots.pop(0)
        with suppress(psutil.NoSuchProcess):
            process.suspend()
            stopped.append(process)
            roots += process.children()
    return stopped


def kill(roots: list[psutil.Process]) -> None:
    for process in suspend(roots):
        with suppress(psutil.NoSuchProcess):
            process.kill()


class Machine:
    """A service and all the processes that it starts."""

    def __init__(self, name: str, command: Command, log: Path, **options: Any) -> None:
        self.name = name
        self.command = command
        self.log = log
        self.options = options
        self.process: subprocess.Popen[bytes] | None = None
        self.frozen: list[psutil.Process] = []

    @property
    def running(self) -> bool:
        return self.process is not None and not self.frozen

    def roots(self) -> list[psutil.Process]:
        return [psutil.Process(self.process.pid)] if self.process and self.process.poll() is None else []

    def start(self) -> None:
        """Starts the service if it was killed, and resumes it if it was frozen."""
        for process in reversed(self.frozen):
            with suppress(psutil.NoSuchProcess):
                process.resume()
        self.frozen = []
        if self.process is None:
            with self.log.open("ab") as log:
                self.process = subprocess.Popen(
                    self.command, env=ENVIRONMENT, stdout=log, stderr=log, start_new_session=True, **self.options
                )

    def freeze(self) -> None:
        self.frozen = suspend(self.roots())

    def kill(self) -> None:
        kill(self.roots())
        if self.process:
            self.process.wait()
        self.process, self.frozen = None, []


class Volume:
    """A file system in an image file, which can hang. It needs root."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.image = path.with_suffix(".image")
        self.hanging = False

    def mount(self) -> None:
        self.path.mkdir()
        run(["truncate", "--size=1G", self.image])
        run(["mkfs.ext4", "-q", self.image])
        run(["mount", "-o", "loop", self.image, self.path])

    def fsfreeze(self, option: str) -> None:
        """The command acts on whatever file system contains its path, so the image must be mounted there."""
        device = run(["findmnt", "--noheadings", "--output=SOURCE", "--mountpoint", self.path])
        if device not in run(["losetup", "--noheadings", "--output=NAME", "--associated", self.image]).split():
            raise Failure(f"{self.image} is not mounted at {self.path}")
        run(["fsfreeze", option, self.path])

    def hang(self) -> None:
        self.hanging = True
        self.fsfreeze("--freeze")

    def thaw(self) -> None:
        if self.hanging:
            self.hanging = False
            self.fsfreeze("--unfreeze")

    def unmount(self) -> None:
        if self.path.is_mount():
            run(["umount", "--lazy", self.path])
