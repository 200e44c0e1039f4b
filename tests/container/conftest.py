"""Starts a Docker engine that has only the image under test."""

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.processes import environment, installed, server, wait_for
from host import ROOT, Host


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    assert os.getppid() == 1, "start this with tests/container/run"
    files = Path(os.environ["CONTAINER_FILES"])
    address = f"unix://{files}/docker.sock"
    settings = tmp_path / "daemon.json"
    # With a relative parent, the containers stay within the caller's resource limits.
    cgroups = {"cgroup-parent": "surehook-test", "exec-opts": ["native.cgroupdriver=cgroupfs"]}
    settings.write_text(json.dumps({"hosts": [address], "data-root": f"{files}/docker", **cgroups}))

    plugins = tmp_path / ".docker/cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / "docker-compose").symlink_to(installed("compose") / "docker-compose")
    shutil.copy(ROOT / "compose.yaml", tmp_path)
    host = Host(tmp_path, environment(HOME=str(tmp_path), DOCKER_HOST=address))

    log = tmp_path / "dockerd.log"
    with server(["dockerd", "--config-file", settings], None, log) as engine:

        def is_ready() -> bool:
            assert engine.poll() is None, log.read_text()
            return "API listen on" in log.read_text()

        wait_for("the Docker engine", is_ready)
        host(f"docker load --input {files}/image.tar")
        yield host
        print(host("docker compose logs --tail 40; docker compose down --volumes"))
