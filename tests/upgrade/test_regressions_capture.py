"""The binary in SUREHOOK_BINARY gives every push its event where Git does not run surehook's hooks."""

import itertools
import json
import os
import unittest

from installation import Installation, wait_for
from scenario_1 import add_endpoint
from test_regressions import shared_group

COMMANDS = ("import", "watch")
OBSTACLES = ("local", "included", "global", "system", "own-hook")


class WritableRepositoriesWithoutHooks(unittest.TestCase):
    """Other accounts could update their refs, but only the owner pushes. No server runs during the pushes."""

    def setUp(self) -> None:
        site = self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        site.environment["GIT_CONFIG_SYSTEM"] = str(site.root / "system")
        (site.root / "no-hooks").write_text("[core]\nhooksPath = /dev/null\n")
        site.start_receiver()
        site.stop(site.start("serve")[0])
        add_endpoint(site, "healthy", "--repo *")

    def create(self, name: str) -> str:
        """Returns the path of a new repository, in a directory of its own."""
        path = f"{self.site.root}/{name}/{name}.git"
        self.site.run("git", "init", "--bare", path)
        self.site.run("chgrp", "-R", str(shared_group()), path)
        # A group that has only this account would not count as sharing.
        self.site.run("chmod", "-R", "a+w" if shared_group() == os.getegid() else "g+w", path)
        return path

    def add(self, command: str, path: str) -> None:
        self.site.cli(f"repo {command} {path if command == 'import' else os.path.dirname(path)}")

    def disable_hooks(self, obstacle: str, path: str) -> None:
        site = self.site
        if obstacle == "local":
            site.run("git", "-C", path, "config", "core.hooksPath", os.devnull)
        elif obstacle == "included":
            site.run("git", "-C", path, "config", "include.path", "../../no-hooks")
        elif obstacle == "own-hook":
            hook = site.root / path / "hooks/reference-transaction"
            hook.write_text("#!/bin/sh\ncat >/dev/null\n")
            hook.chmod(0o755)
        else:
            site.run("git", "config", f"--{obstacle}", f"includeIf.gitdir:{path}.path", "no-hooks")

    def has_reflogs(self, path: str) -> bool:
        return self.site.attempt("git", "-C", path, "config", "core.logAllRefUpdates").returncode == 0

    def assert_each_push_has_an_event(self, paths: dict[str, str]) -> None:
        site = self.site
        pushed = {name: [site.push(path, "main") for _ in range(3)] for name, path in paths.items()}
        site.start("serve")

        def received() -> dict[str, list[str]]:
            commits = {name: [] for name in paths}
            for push in (json.loads(request["body"]) for request in site.receiver.received("healthy")):
                commits[push["repository"]["name"]].append(push["after"])
            return commits

        wait_for("the last pushes", lambda: all(pushed[name][-1] in found for name, found in received().items()))
        self.assertEqual(received(), pushed)
        self.assertEqual(site.sql("SELECT count(*) FROM alerts WHERE kind = 'updates_unrecorded'"), "0")

    def test_a_new_one_gets_reflogs(self) -> None:
        paths = {}
        for command, obstacle in itertools.product(COMMANDS, OBSTACLES):
            name = f"{command}-{obstacle}"
            paths[name] = self.create(name)
            self.disable_hooks(obstacle, paths[name])
            self.add(command, paths[name])

        self.assert_each_push_has_an_event(paths)

    def test_one_whose_reflogs_were_withdrawn_gets_them_back(self) -> None:
        site = self.site
        # They are added while the hooks run, which leaves them as release 0.10.0 did.
        paths = {command: self.create(command) for command in COMMANDS}
        for command, path in paths.items():
            self.add(command, path)
            self.assertFalse(self.has_reflogs(path))
            self.disable_hooks("local", path)

        server, _ = site.start("serve")
        wait_for("the reflogs", lambda: all(map(self.has_reflogs, paths.values())))
        site.stop(server)

        self.assert_each_push_has_an_event(paths)

    def test_one_whose_central_hooks_run_its_own_gets_no_reflogs_that_could_reject_a_push(self) -> None:
        hook = self.site.root / "central/reference-transaction"
        hook.parent.mkdir()
        hook.write_text('#!/bin/sh\ndir="$GIT_DIR/hooks"\nexec "$dir/${0##*/}" "$@"\n')
        hook.chmod(0o755)
        paths = {command: self.create(command) for command in COMMANDS}
        for command, path in paths.items():
            self.site.run("git", "-C", path, "config", "core.hooksPath", str(hook.parent))
            self.add(command, path)

        self.assert_each_push_has_an_event(paths)
        self.assertFalse(any(map(self.has_reflogs, paths.values())))

    def test_a_private_one_gets_hooks_if_an_included_file_turns_its_reflogs_off(self) -> None:
        site = self.site
        (site.root / "no-reflogs").write_text("[core]\nlogAllRefUpdates = false\n")
        path = f"{site.root}/private.git"
        site.run("git", "init", "--bare", path)
        site.run("git", "-C", path, "config", "include.path", "../no-reflogs")
        self.add("import", path)

        self.assert_each_push_has_an_event({"private": path})
