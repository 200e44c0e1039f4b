"""Gives each test a freshly booted system, with the files under test in /mnt."""

import os

import pytest
from harness.processes import server
from machine import Machine


@pytest.fixture
def machine(tmp_path):
    command = [
        "systemd-nspawn",
        f"--directory={os.environ['INSTALL_IMAGE']}",
        f"--bind-ro={os.environ['INSTALL_FILES']}:/mnt",
        "--volatile=overlay",
        "--private-network",
        "--link-journal=no",
        "--machine=surehook-install",
        "--hostname=localhost",
        "--register=no",
        # Without systemd on the host, no scope can be created for the container.
        *([] if os.path.isdir("/run/systemd/system") else ["--keep-unit"]),
        "--boot",
    ]
    log = tmp_path / "console.log"
    with server(command, None, log) as container:
        machine = Machine(container, log)
        yield machine
        print(machine("journalctl --lines=40 --output=cat --unit=surehook --unit=surehook-receive"))
