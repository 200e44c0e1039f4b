"""The commands in docs/guides/ci-recipes.md work. A recorder takes the place of every CI."""

import json
import re
import shlex
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from harness.history import Clone
from harness.installation import signature
from harness.processes import environment, run, wait_for
from harness.surehook import Repository
from harness.web import recorder

pytestmark = pytest.mark.recipes


def lines(program):
    page = (Path(__file__).parents[2] / "docs/guides/ci-recipes.md").read_text(encoding="utf-8")
    # test_recipes_gitea.py runs these.
    page = re.sub(r"^## (Woodpecker|Actions and GitLab CI)\n.*?(?=^## )", "", page, flags=re.MULTILINE | re.DOTALL)
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).replace("\\\n", "")
    return [line for line in script.splitlines() if line.startswith(f"{program} ")]


def test_every_recipe_delivers_a_push(surehook, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run(["sh", "-c", *lines("[ -e secret.txt ] || openssl")])
    repository = Repository(surehook, "app")
    clone = Clone(tmp_path / "clone", repository.remote)
    with recorder() as (url, requests):
        surehook("repo", "set", "team/app", "--forge-id=42")
        repository.add_endpoint(f"{url}app/", "gitea")
        endpoints = ["app"]
        for _, *command in map(shlex.split, lines("surehook")):
            if "--url" in command:
                endpoints.append(command[2])
                index = command.index("--url") + 1
                command[index] = f"{url}{command[2]}/{command[index].split('/', 3)[3]}"
                command.append("--allow-private")
            surehook(*command)
        clone.commit("Initial commit", "README.md")
        push = clone.push("first push")
        wait_for("the webhooks", lambda: len(requests) >= len(endpoints))

    last = {request.path.split("/")[1]: request for request in requests}
    assert sorted(last) == sorted(endpoints)
    # Woodpecker copies these to its own record of the repository.
    assert last["app"].payload["repository"]["id"] == 42
    assert last["app"].payload["repository"]["has_pull_requests"] is True
    # Flux, Tekton and Argo CD use every byte of the file.
    expected = signature(Path("secret.txt").read_text(), last["flux"].body)
    assert last["flux"].headers["x-hub-signature-256"] == f"sha256={expected}"
    assert last.pop("gitlab").payload == {"variables": {"SOURCE_COMMIT": push.commit}}
    query = parse_qs(urlsplit(last.pop("jenkins-git").path).query)
    assert query == {"token": ["TOKEN"], "url": ["https://git.example.com/team/app.git"]}
    for request in last.values():
        assert request.payload["after"] == push.commit
        assert request.payload["repository"]["html_url"] == "https://git.example.com/team/app"

    [curl] = lines("curl")
    variables = environment(STATUS_TOKEN=repository.status_token(), COMMIT=push.commit)
    created = run(["sh", "-c", curl.replace("https://git.example.com/api/v3", surehook.status_url)], env=variables)
    assert json.loads(created)["context"] == "ci/build"
