"""`surehook receive` during a secret rotation, and after pruning."""

import base64
import json
import time

import pytest
from harness.follow import send
from harness.history import ZERO
from harness.installation import signature, stderr_of
from harness.processes import wait_for

pytestmark = pytest.mark.secrets
BODY = json.dumps({"ref": "refs/heads/main", "before": ZERO, "after": "1" * 40})


def deliver(surehook, webhook_id, secret):
    now = str(int(time.time()))
    digest = base64.b64encode(bytes.fromhex(signature(secret, f"{webhook_id}.{now}.{BODY}".encode()))).decode()
    headers = {"webhook-id": webhook_id, "webhook-timestamp": now, "webhook-signature": f"v1,{digest}"}
    headers |= {"x-webhook-id": webhook_id, "x-signature": signature(secret, BODY.encode())}
    return send(surehook.port, "POST", "/", BODY.encode(), headers | {"content-type": "application/json"})[0]


def test_both_secrets_are_accepted_and_pruned_builds_are_remembered(installation):
    surehook, files, builds = installation.keyless, installation.files, installation.data / "receive/builds"
    (files / "next").write_text("new\r\n", encoding="utf-8-sig")
    build = f"""cd "$SUREHOOK_BUILD_FOLDER"; ln -s {files} link; chmod 500 .
        while [ $SUREHOOK_BUILD = 2 ] && [ ! -e {files}/finish ]; do sleep 0.1; done"""
    options = ["--secret=old", f"--secret-next-file={files}/next", "--exec", build, "--timeout=5m"]
    with installation.running(surehook, "receive", *options):
        assert [deliver(surehook, secret, secret) for secret in ("old", "new", "other")] == [202, 202, 401]
        wait_for("the second build", (builds / "2/log").exists)
        assert surehook("receive", "prune", "--older-than=1h")["pruned"] == 0
        assert surehook("receive", "prune", "--older-than=0s")["pruned"] == 1
        assert [path.name for path in builds.iterdir()] == ["2"]
        assert "pruned" in stderr_of(surehook, "receive", "log", "1")
        (files / "finish").touch()

    with installation.running(surehook, "receive", *options, "--prune-after=0s"):
        payloads = "SELECT sum(length(payload)) FROM inbox_builds"
        wait_for("pruning", lambda: installation.sql(payloads, database="surehook_receive") == "0")
        assert list(builds.iterdir()) == []
        assert [deliver(surehook, secret, secret) for secret in ("old", "new")] == [409, 409]
        assert [(build["exit_code"], build["log"]) for build in surehook("receive", "list")] == [(0, None)] * 2
