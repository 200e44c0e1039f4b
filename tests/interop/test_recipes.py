"""The commands in docs/guides/ci-recipes.md work. A recorder takes the place of every CI."""

import re
import shlex
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from harness.history import Clone
from harness.processes import wait_for
from harness.surehook import SECRET, Repository
from harness.web import recorder

pytestmark = pytest.mark.recipes


def commands():
    page = (Path(__file__).parents[2] / "docs/guides/ci-recipes.md").read_text(encoding="utf-8")
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).replace("\\\n", "")
    return [shlex.split(line)[1:] for line in script.splitlines() if line.startswith("surehook ")]


def test_every_recipe_delivers_a_push(surehook, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("secret.txt").write_text(f"{SECRET}\n")
    clone = Clone(tmp_path / "clone", Repository(surehook, "app").remote)
    with recorder() as (url, requests):
        endpoints = []
        for command in commands():
            if "--url" in command:
                endpoints.append(command[2])
                index = command.index("--url") + 1
                command[index] = f"{url}{command[2]}/{command[index].split('/', 3)[3]}"
                command.append("--allow-private")
            surehook(*command)
        clone.commit("Initial commit", "README.md")
        push = clone.push("first push")
        # Woodpecker also subscribes to the create event.
        wait_for("the webhooks", lambda: len(requests) > len(endpoints))

    last = {request.path.split("/")[1]: request for request in requests}
    assert sorted(last) == sorted(endpoints)
    assert last["woodpecker"].payload["repository"]["id"] == 42
    assert last.pop("gitlab").payload == {"variables": {"SOURCE_COMMIT": push.commit}}
    query = parse_qs(urlsplit(last.pop("jenkins-git").path).query)
    assert query == {"token": ["TOKEN"], "url": ["https://git.example.com/team/app.git"]}
    for request in last.values():
        assert request.payload["after"] == push.commit
        assert request.payload["repository"]["html_url"] == "https://git.example.com/team/app"
