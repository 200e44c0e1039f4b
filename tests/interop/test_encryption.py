"""The life of a master key, beside running servers."""

import base64
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.directories import public_directory
from harness.follow import send
from harness.installation import Installation, signature, stderr_of
from harness.processes import wait_for
from harness.web import recorder

pytestmark = pytest.mark.secrets
SECRET = "s" * 512
COLUMNS = "SELECT url, url_credentials, headers, secret, secret_next FROM endpoints WHERE name = 'ci'"


class Endpoint:
    """An endpoint with every kind of secret."""

    def __init__(self, installation, url, requests):
        self.installation, self.requests = installation, requests
        self.options = ["--url", url.replace("//", "//user:password@") + "hook?token=t"]
        self.options += ["--secret", SECRET, "--header=X-Key: value", "--max-attempts=1"]
        self.published = 0

    def add(self, surehook, name):
        surehook("endpoint", "add", name, "--repo=*", "--allow-private", *self.options)

    def publish(self):
        self.published += 1
        self.installation.sql(f"SELECT outbox_publish('test', 'a', '{self.published}')")

    def assert_delivered(self):
        wait_for("the webhooks", lambda: len({request.body for request in self.requests}) == self.published)
        for request in self.requests:
            assert (request.path, request.headers["x-key"]) == ("/hook?token=t", "value")
            assert request.headers["authorization"] == "Basic " + base64.b64encode(b"user:password").decode()
            assert request.headers["x-signature"] == signature(SECRET, request.body)
        assert self.installation.sql("SELECT count(*) FROM outbox_attempts WHERE outcome <> 'success'") == "0"


@pytest.fixture
def endpoint(installation):
    with recorder() as (url, requests):
        yield Endpoint(installation, url, requests)


def test_a_running_server_without_the_key_holds_its_deliveries(installation, endpoint):
    keyless, keyed = installation.keyless, installation.keyed
    with installation.running(keyless, "serve"):
        endpoint.add(keyless, "ci")
        endpoint.publish()
        endpoint.assert_delivered()
        before = installation.sql(COLUMNS)
        key_id = keyed("key", "encrypt")["key_id"]
        endpoint.publish()
        wait_for("readyz to name the key", lambda: key_id.encode() in send(keyless.port, "GET", "/readyz", b"", {})[2])
        assert len(endpoint.requests) == 1

        wrong, worker = installation.files / "wrong.key", ["worker", "--database-url", installation.url()]
        assert "Cannot read the master key file" in stderr_of(installation.with_key(wrong), *worker)
        keyless("key", "generate", str(wrong))
        assert "does not contain that key" in stderr_of(installation.with_key(wrong), *worker)
        assert "no key file is configured" in stderr_of(keyless, *worker)
        assert key_id in stderr_of(keyless, "endpoint", "list")
        assert [f["result"] for f in keyless("doctor", status=1)["findings"] if f["check"] == "secrets"] == ["fail"]
        # An older release finds nothing to sign with, and cannot store a plain secret.
        assert installation.sql("SELECT secret IS NULL FROM endpoints") == "t"
        installation.sql("UPDATE endpoints SET secret = 'plain'", status=1)
        installation.sql("INSERT INTO endpoints (name, url, secret) VALUES ('old', 'subscriber:old', 's')", status=1)

        with installation.running(keyed, *worker):
            endpoint.assert_delivered()
        assert keyed("key", "decrypt")["key_id"] is None
        assert installation.sql(COLUMNS) == before
        endpoint.publish()
        endpoint.assert_delivered()


def test_rotation_needs_no_restart_and_a_backup_needs_its_key(installation, endpoint, tmp_path_factory):
    keyed, key, backup = installation.keyed, installation.key, str(installation.files / "backup")
    assert key.stat().st_mode & 0o777 == 0o600
    assert "--add" in stderr_of(keyed, "key", "generate", str(key))
    key.write_text(f"# Production\r\n {key.read_text().strip()}", encoding="utf-16")
    endpoint.add(installation.keyless, "ci")

    def rotate():
        for _ in range(2):
            added = keyed("key", "generate", "--add", str(key))
            assert keyed("key", "rotate")["key_id"] == added["key_id"]

    with installation.running(keyed, "serve"), ThreadPoolExecutor() as pool:
        first = keyed("backup", backup)["master_key_id"]
        assert "already in use" in stderr_of(keyed, "key", "rotate")
        rotation = pool.submit(rotate)
        while not rotation.done():
            endpoint.publish()
            keyed("endpoint", "set", "ci", "--timeout=60s")
        rotation.result()
        endpoint.publish()
        endpoint.assert_delivered()

    with public_directory() as data:
        restored = Installation(data, tmp_path_factory.mktemp("restored"))
        assert first in stderr_of(restored.keyless, "restore", backup, status=0)
        assert restored.with_key(key)("endpoint", "test", "ci")["accepted"]
        assert endpoint.requests[-1].headers["x-signature"] == signature(SECRET, endpoint.requests[-1].body)


def test_a_damaged_secret_or_a_lost_key_loses_no_delivery(installation, endpoint):
    keyless, keyed = installation.keyless, installation.keyed
    with installation.running(keyed, "serve") as log:
        for name in ("ci", "damaged"):
            endpoint.add(keyed, name)
        installation.sql("UPDATE endpoints SET ciphertext = (SELECT ciphertext FROM endpoints WHERE name = 'ci')")
        endpoint.publish()
        endpoint.assert_delivered()
        wait_for("the log", lambda: "is damaged" in log.read_text())
        assert "is damaged" in stderr_of(keyed, "key", "decrypt")
        keyed("key", "reset", "--discard-secrets")
        assert {e["name"]: e["state"] for e in keyed("endpoint", "list")} == {"ci": "active", "damaged": "paused"}

        assert "Endpoint ci is paused" in stderr_of(keyless, "key", "reset", "--discard-secrets", status=0)
        endpoint.publish()
        assert "discarded by a key reset" in stderr_of(keyless, "endpoint", "resume", "damaged")
        keyless("endpoint", "set", "damaged", *endpoint.options)
        keyless("endpoint", "resume", "damaged")
        endpoint.assert_delivered()
        assert [request.payload for request in endpoint.requests] == [1, 1, 2]
