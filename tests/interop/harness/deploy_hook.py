"""adnanh/webhook as a slow deploy hook that runs `git pull`. What it got is read from its own files."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .processes import RECEIVERS, environment, free_port, run, server
from .surehook import SECRET


@dataclass
class Site:
    """One checkout of the hook; see receivers/webhook/deploy.sh."""

    directory: Path
    url: str

    def lines(self, name: str) -> list[str]:
        file = self.directory / name
        return file.read_text().splitlines() if file.exists() else []

    def requested(self) -> list[str]:
        """The `after` of each request that has started."""
        return [line.split()[1] for line in self.lines("requests")]

    def pulled(self) -> list[str]:
        """The head of the checkout after each pull."""
        return self.lines("pulled")

    @contextmanager
    def held(self) -> Iterator[None]:
        """No request ends during the block."""
        (self.directory / "hold").touch()
        try:
            yield
        finally:
            (self.directory / "hold").unlink()


@dataclass
class DeployHook:
    directory: Path
    port: int

    def add_site(self, name: str, remote: str) -> Site:
        run(["git", "clone", "--quiet", remote, self.directory / name / "checkout"])
        return Site(self.directory / name, f"http://127.0.0.1:{self.port}/hooks/deploy?site={name}")


@contextmanager
def start(directory: Path) -> Iterator[DeployHook]:
    port = free_port()
    directory.mkdir()
    script = RECEIVERS / "webhook/deploy.sh"
    variables = environment(SECRET=SECRET, SITES=str(directory), SCRIPT=str(script), GIT_CONFIG_GLOBAL=os.devnull)
    options = ["-verbose", "-template", "-ip=127.0.0.1", f"-port={port}"]
    with server(["webhook", *options, "-hooks", script.with_suffix(".yaml")], port, directory / "log", env=variables):
        yield DeployHook(directory, port)
