"""An installation that an unprivileged account serves and root administers."""

import os
import pwd
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .directories import public_directory
from .history import Clone
from .installation import Installation
from .processes import run
from .surehook import Surehook

ACCOUNT = pwd.getpwnam("nobody")
AS_ACCOUNT = ["setpriv", f"--reuid={ACCOUNT.pw_uid}", f"--regid={ACCOUNT.pw_gid}", "--clear-groups"]
STRICT_UMASK = ["sh", "-c", 'umask 077; exec "$@"', "sh"]


class Site(Installation):
    def __init__(self, machine: Path, data: Path, *options: str) -> None:
        files = Path(tempfile.mkdtemp(dir=machine))
        files.chmod(0o755)
        super().__init__(data, files)
        command = [machine / "surehook", "--data", data, *options]
        self.root = Surehook([*STRICT_UMASK, *command], self.keyless.port)
        self.account = Surehook([*AS_ACCOUNT, "env", "--chdir=/", f"HOME={data}", *command], self.keyless.port)

    def use_key(self, key: Path) -> None:
        for surehook in (self.root, self.account):
            surehook.command += ["--master-key-file", key]

    def push(self, clone: Clone, repository: str) -> str:
        """Pushes a new commit to the running server, and returns its id."""
        token = self.root("token", "create", "--push", repository)["token"]
        clone.remotes = (f"http://ci:{token}@127.0.0.1:{self.root.port}/{repository}.git",)
        clone.commit("Change", "file")
        return clone.push("push").after


def account_directory(path: Path) -> Path:
    path.mkdir(0o700)
    os.chown(path, ACCOUNT.pw_uid, ACCOUNT.pw_gid)
    return path


def foreign_files(path: Path) -> list[str]:
    """Lists the files in `path` that the account does not own."""
    return run(["find", "-H", path, "-ignore_readdir_race", "!", "-uid", str(ACCOUNT.pw_uid)]).splitlines()


@contextmanager
def create_machine() -> Iterator[Path]:
    """Yields a directory of root's with a copy of the binary, because the account may not reach the checkout."""
    with public_directory() as machine:
        shutil.copy(os.environ["SUREHOOK_BINARY"], machine / "surehook")
        yield machine
