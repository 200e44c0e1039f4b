"""schemathesis finds no server error and no response that violates the OpenAPI document.

The server runs without workers, so it neither resolves nor contacts the URLs of generated endpoints.
"""

import json
import re
import subprocess
from urllib.parse import unquote

import pytest
from harness.api import Api, database_url, project
from harness.processes import environment, installed, run, server, wait_for
from harness.surehook import start

pytestmark = pytest.mark.schemathesis

# Reads are always included. Add a change only if it cannot make the server contact a host or use a path.
CHANGES = re.compile(
    r"(dead_letters|deliveries|jobs|tokens|trash)_\w+|events_publish"
    r"|endpoints_(create|update|remove|pause|resume|rotate_secret|start_backfill|preview_backfill)"
    r"|repositories_(create|update|delete|rename|confirm|detach)"
)
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"


def fuzz(api, directory, operations, records):
    """Runs the operations. Those on a noun in `records` address that record."""
    config = ""
    for operation, _, path in operations:
        if (record := records.get(path.split("/")[1])) and (parameter := re.search(r"{(\w+)}", path)):
            config += f'[[operations]]\ninclude-operation-id = "{operation}"\n'
            config += f'parameters = {{ "path.{parameter[1]}" = {json.dumps(unquote(record))} }}\n'
    (directory / "schemathesis.toml").write_text(config)
    command = [installed("schemathesis") / "schemathesis", "run", f"{api.url}/api/v1/openapi.json"]
    command += [f"--header=Authorization: Bearer {api.token}", f"--checks={CHECKS}", "--phases=coverage,fuzzing"]
    command += ["--max-examples=30", "--seed=1", "--suppress-health-check=all", "--request-timeout=120"]
    command += [f"--include-operation-id={operation}" for operation, _, _ in operations]
    assert subprocess.run(command, cwd=directory, env=environment(), check=False).returncode == 0


def test_generated_requests(tmp_path, prompt_alerts):
    config = tmp_path / "surehook.toml"
    config.write_text("[worker]\ncount = 0\n")
    with start(tmp_path / "log", f"--config={config}") as surehook:
        api, database = Api.admin(surehook), database_url(surehook)
        worker = [surehook.command[0], "worker", "--database-url", database, prompt_alerts]
        with server(worker, None, tmp_path / "worker.log"), project(api, "app", tmp_path) as seeded:
            records = seeded.records()
        wait_for("the only worker to leave", lambda: api("GET", "/overview")["workers"] == 0)
        # Skipping a delivery also records an attempt, but without a worker.
        count_attempts = ["psql", "-XAt", "-d", database, "-c", "SELECT count(worker) FROM outbox_attempts"]
        attempts = run(count_attempts)

        allowed = [found for found in api.operations() if found[1] == "GET" or CHANGES.fullmatch(found[0])]
        # First against existing records, without the operations that would take them away.
        keeping = [found for found in allowed if found[1] != "DELETE" and found[0] != "repositories_rename"]
        fuzz(api, tmp_path, [found for found in keeping if "{" in found[2]], records)
        # The fuzzer reuses ids from responses, and must not revoke its own token.
        fuzz(api, tmp_path, allowed, {"tokens": api("POST", "/tokens", {"read": ["*"]})["token_id"]})

        assert api("GET", "/me")["is_admin"]
        assert run(count_attempts) == attempts
