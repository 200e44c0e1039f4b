"""adnanh/webhook verifies each format and passes the pushed commit to its command."""

import pytest
from harness.processes import RECEIVERS, environment, free_port, server
from harness.surehook import SECRET

pytestmark = pytest.mark.webhook


@pytest.fixture(scope="module")
def hooks(tmp_path_factory):
    port = free_port()
    command = ["webhook", "-template", "-hooks", RECEIVERS / "webhook/hooks.yaml", "-ip=127.0.0.1", f"-port={port}"]
    with server(command, port, tmp_path_factory.mktemp("webhook") / "log", env=environment(SECRET=SECRET)):
        yield f"http://127.0.0.1:{port}/hooks"


@pytest.mark.parametrize(
    ("format_name", "secret"),
    [("native", SECRET), ("github", SECRET), ("gitea", SECRET), ("gitlab", SECRET), ("native", "wrong-secret")],
)
def test_runs_the_command_only_with_the_right_secret(hooks, format_name, secret, repository, clone):
    repository.add_endpoint(f"{hooks}/{format_name}", format_name, secret=secret)
    clone.commit("Initial commit: 日本語", "README.md")
    push = clone.push("first push")

    [delivery] = repository.finished_deliveries(1)
    response = repository.attempts(delivery)[-1]["response_body"]
    if secret == SECRET:
        assert (delivery["status"], response) == ("published", f"{push.ref} {push.commit}\n")
    else:
        assert delivery["status"] == "failed"
        assert "hook rules" in response.lower()
