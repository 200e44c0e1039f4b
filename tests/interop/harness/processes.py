"""Runs commands and loopback servers, and waits for conditions."""

import atexit
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Command = Sequence[str | Path]

TIMEOUT_S = 180
RECEIVERS = Path(__file__).parent.parent / "receivers"


def environment(**extra: str) -> dict[str, str]:
    """Returns an environment without the caller's database, proxy and Git settings."""
    kept = {name: os.environ[name] for name in ("PATH", "HOME", "JAVA_HOME", "TEST_TIMINGS") if name in os.environ}
    # No server contacts its public_url, which can name a host outside the test.
    kept.setdefault("TEST_TIMINGS", "public_url_delay=86400000")
    return kept | {"LANG": "C.UTF-8", "GIT_CONFIG_NOSYSTEM": "1", "SUREHOOK_CONFIG": os.devnull} | extra


def installed(name: str) -> Path:
    """Returns the directory in which `tests/interop/run` installed a receiver."""
    return Path(os.environ[f"INTEROP_{name.upper()}"])


def run(command: Command, status: int = 0, **options: Any) -> str:
    """Runs a command, checks its exit status and returns its standard output."""
    options.setdefault("env", environment())
    done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=TIMEOUT_S, check=False, **options)
    assert done.returncode == status, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def wait_for[T](description: str, poll: Callable[[], T | None], pause_s: float = 0.1) -> T:
    """Returns the first true value of `poll`."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        started = time.monotonic()
        if value := poll():
            return value
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        # Most polls start a process. Expensive ones run less often, to leave the CPU to the awaited work.
        time.sleep(min(max(2 * (time.monotonic() - started), pause_s), 1))


def free_port() -> int:
    """Reserves a port until the tests end. A server can listen on it, but the kernel assigns it to no other socket."""
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    atexit.register(reservation.close)
    return int(reservation.getsockname()[1])


@contextmanager
def server(command: Command, port: int | None, log: Path, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a process for the duration of the block, which starts once `port` accepts connections."""
    options.setdefault("env", environment())
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True, **options
        )

    def listening() -> bool:
        assert process.poll() is None, f"{command[0]} exited:\n{log.read_text()}"
        with socket.socket() as probe:
            return port is None or probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_for(f"{command[0]} to listen (see {log})", listening)
        yield process
    finally:
        process.terminate()
        try:
            process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise
