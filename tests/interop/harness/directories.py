"""Temporary directories that every account can enter, because root runs PostgreSQL and Gitea as another user."""

import atexit
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

from .processes import run

MEMORY = Path("/dev/shm")
# The tests of the limits fill a database and its write-ahead log.
FREE_BYTES_MIN = 6 * 1024**3


@contextmanager
def public_directory() -> Iterator[Path]:
    """Yields an empty directory. It is in memory if possible, where creating a cluster is much cheaper."""
    with tempfile.TemporaryDirectory(prefix="surehook-", dir=MEMORY if can_use_memory() else "/var/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@contextmanager
def migrated_data_directory() -> Iterator[Path]:
    """Yields a data directory whose embedded cluster already has the schema."""
    with public_directory() as data:
        copy_cluster(data)
        yield data


def copy_cluster(data: Path) -> None:
    """Saves a new installation the time of initdb and of the migrations."""
    data.mkdir(0o755, exist_ok=True)
    run(["cp", "--archive", template_cluster(), data])


@cache
def template_cluster() -> Path:
    stack = ExitStack()
    atexit.register(stack.close)
    data = stack.enter_context(public_directory())
    run([os.environ["SUREHOOK_BINARY"], "--data", data, "migrate"])
    return data / "postgres"


def can_use_memory() -> bool:
    if not os.access(MEMORY, os.W_OK) or os.statvfs(MEMORY).f_flag & os.ST_NOEXEC:
        return False
    return shutil.disk_usage(MEMORY).free >= FREE_BYTES_MIN
