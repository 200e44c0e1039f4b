"""The configuration file: precedence, errors, masking, and the commands that the system file applies to."""

import json
import os
import shlex
import shutil
import subprocess
import tempfile
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from harness.api import database_url
from harness.directories import copy_cluster, public_directory
from harness.network import certificate, tunneling_proxy
from harness.processes import TIMEOUT_S, environment, free_port, server, wait_for
from harness.surehook import Surehook

pytestmark = pytest.mark.config

SYSTEM_FILE = "/etc/surehook/surehook.toml"
NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]


@dataclass
class Machine:
    root: Path
    file: Path
    variables: dict[str, str]
    wrapper: list[str] = field(default_factory=list)

    def command(self, line):
        return [*self.wrapper, self.root / "surehook", *shlex.split(line)]

    def run(self, line, status=0, **variables):
        """Returns standard output followed by standard error."""
        options = {"env": self.variables | variables, "cwd": self.root, "timeout": TIMEOUT_S, "encoding": "utf-8"}
        done = subprocess.run(self.command(line), capture_output=True, check=False, **options)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def show(self, options="", **variables):
        return tomllib.loads(self.run(f"config show {options}", **variables))

    def start(self, line, port):
        return server(self.command(line), port, self.root / f"{port}.log", env=self.variables, cwd="/")


@pytest.fixture(scope="module")
def binary():
    """A copy that every account can run."""
    with public_directory() as directory:
        yield Path(shutil.copy(os.environ["SUREHOOK_BINARY"], directory))


@pytest.fixture
def named(binary):
    """A machine on which SUREHOOK_CONFIG names the file."""
    root = Path(tempfile.mkdtemp(dir=binary.parent))
    root.chmod(0o755)
    (root / "surehook").symlink_to(binary)
    file = root / "etc/surehook/surehook.toml"
    file.parent.mkdir(parents=True)
    return Machine(root, file, environment(SUREHOOK_CONFIG=str(file), HOME=str(root)))


@pytest.fixture
def system(named):
    """A machine on which it is the system file. Each command gets a private /etc and /var/lib."""
    (named.root / "lib").mkdir()
    mounts = 'mount -n -t overlay -o "lowerdir=$0/etc:/etc" none /etc; mount -n --bind "$0/lib" /var/lib; exec "$@"'
    named.wrapper = ["unshare", "--mount", "sh", "-ec", mounts, str(named.root)]
    if subprocess.run([*named.wrapper, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs root, mount namespaces and overlayfs")
    del named.variables["SUREHOOK_CONFIG"]
    return named


def test_a_flag_overrides_a_variable_which_overrides_the_file(named):
    named.file.write_text('[database]\nschema = "file"')
    for options, variables, expected in [
        ("--config /dev/null", {}, {"value": "", "source": "default"}),
        ("", {"SUREHOOK_SERVER": "unused"}, {"value": "file", "source": "file", "line": 2}),
        ("", {"SUREHOOK_SCHEMA": "b"}, {"value": "b", "source": "environment", "name": "SUREHOOK_SCHEMA"}),
        ("--schema a", {"SUREHOOK_SCHEMA": "b"}, {"value": "a", "source": "flag", "name": "--schema"}),
    ]:
        shown = json.loads(named.run(f"config show --json {options}", **variables))
        assert shown["settings"]["database.schema"] == expected
    assert "missing.toml" in named.run("config show --config missing.toml", 1)
    assert "larger than" in named.run("config show --config /dev/zero", 1)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_are_relative_to_the_configuration_and_read_as_windows_saves_them(named, encoding):
    directory = named.file.parent
    cert, key = certificate(directory, "tls")
    named.run(f"key generate {directory}/master")
    (directory / "routing").write_text("k" * 32 + "\n")
    named.file.write_text(
        'data_dir = "données"\nmaster_key_file = "master"\n[http]\ntls_cert_file = "tls.crt"\n'
        'tls_key_file = "tls.key"\n[watchdog]\nformat = "pagerduty"\nsecret_file = "routing"\n'
    )
    for file in (named.file, cert, key, directory / "master", directory / "routing"):
        file.write_text(file.read_text(), encoding, newline="\r\n")
    assert json.loads(named.run("config check --json")) == {"file": str(named.file)}
    assert named.show()["data_dir"] == str(directory / "données")
    assert not (directory / "données").exists()
    (named.root / "copy.toml").write_text(named.run("config show --reveal"))
    assert named.show("--config copy.toml") == named.show()


def test_the_watchdog_secret_is_still_found_in_the_working_directory(named):
    (named.root / "routing").write_text("k" * 32)
    named.file.write_text('[watchdog]\nformat = "pagerduty"\nsecret_file = "routing"')
    assert "valid" in named.run("config check")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[database]\nurl = "postgres://app:hunter2@db', "database.url"),
        ("[watchdog]\nsecret = hunter2", "watchdog.secret"),
        ("\nhunter2=", "invalid TOML"),
        ('[watchdog]\nsecrte = "hunter2"', "unknown key watchdog.secrte (did you mean secret in [watchdog]?)"),
        ('[http]\ndata_dir = "x"', "unknown key http.data_dir (did you mean data_dir, before the first section?)"),
        ("\n[other]", "unknown key other"),
        ('\ndatabase = "password=hunter2"', "database must be a section"),
        ('[database]\npooler = "hunter2"', "database.pooler must be `none` or `transaction`"),
        ('[database]\nurl = "password=a hunter2=b"', "database.url: unknown connection parameter"),
        ('[database]\nurl = "password=hunter2 sslmode=x"', "database.url: invalid value for sslmode"),
        ('[database]\nschema = "a b"', "database.schema"),
        ("[database]\nconnections_max = 1", "database.connections_max must be at least 4"),
        ("[worker]\ncount = -1", "worker.count must be an integer from 0"),
        ("[worker]\npoll_ms = 1", "worker.poll_ms must be at least 10"),
        ("\nscan.every_s = 0", "scan.every_s must be at least 1"),
        ("[retention]\npublished_days = 0", "retention.published_days must be at least 1"),
        ('[alerts]\nmute = ["dead"]', "alerts.mute"),
        ('[alerts]\nrunbook_url = "x"', "alerts.runbook_url"),
        ('[outbound]\nproxy = "socks5://bot:hunter2@proxy"', "outbound.proxy"),
        ('\npublic_url = "https://bot:hunter2@git.test"', "public_url"),
        ('[http]\nlisten = ":80"', "http.listen"),
        ('[metrics]\nlisten = "8080"', "metrics.listen must use a different port"),
        ('[http]\ntls_cert_file = "a"\ntls_key_file = "b"', "http.tls_cert_file: cannot read"),
        ('\nmaster_key_file = "hunter2="', "master_key_file must be a path"),
        ('\nmaster_key_file = "surehook.toml"', "master_key_file"),
        ('\ndata_dir = "~/data"', "data_dir: ~"),
        ('\ndata_dir = "surehook.toml"', "data_dir: cannot write"),
        ('[git]\nprogram = "./missing"', "git.program"),
        ('[watchdog]\nsecret = "hunter2"\nformat = "pagerduty"', "watchdog.secret: a PagerDuty routing key"),
    ],
)
def test_an_error_names_the_file_line_and_key_but_no_secret(named, text, message):
    named.file.write_text(text)
    error = named.run("config check", 1)
    assert str(named.file) in error
    assert f"line 2: {message}" in error
    assert "hunter2" not in error


@pytest.mark.parametrize(
    "url",
    [
        "postgres://app:hunter2@db/hooks",
        "postgres://app:a@b/hunter2@db/hooks",
        "postgres://app:hunter2@db?password=",
        "postgres://app:hunter2",
        "postgresql://db?pass%77ord=hunter2",
        "host=db password = 'a hunter2'",
        "host=db sslpassword=hunter2",
    ],
)
def test_secrets_are_shown_only_on_request(named, url):
    named.file.write_text(
        f'database.url = "{url}"\noutbound.proxy = "http://hunter2@proxy:3128"\n'
        '[watchdog]\nurl = "https://chat.test/hunter2"\nsecret = "hunter2"'
    )
    for line in ("config show", "config show --json"):
        assert "hunter2" not in named.run(line)
        assert named.run(f"{line} --reveal").count("hunter2") == 4


def test_the_service_and_commands_share_one_file(named):
    port, other, worker = free_port(), free_port(), free_port()
    named.run(f"key generate {named.file.parent}/master")
    with tunneling_proxy() as proxy:
        named.file.write_text(
            f'data_dir = "data"\nmaster_key_file = "master"\npublic_url = "https://git.test"\nhttp.listen = "{port}"\n'
            f'database.schema = "hooks"\nworker.count = 0\noutbound.proxy = "http://127.0.0.1:{proxy.port}"\n'
        )
        with named.start("serve", port):
            wait_for("the server", lambda: "serves on" in (named.root / f"{port}.log").read_text())
            assert "https://git.test/app.git" in named.run("repo create app")
            named.run(f"endpoint add ci --repo app --url http://127.0.0.1:{proxy.port} --allow-private")
            named.run("endpoint test ci", 1)
            assert len(proxy.requests) == 1
            token = json.loads(named.run("token create --push app --json"))["token_id"]
            named.run(f"token revoke {token[:13]}")
            with named.file.open("a") as file:
                file.write(f'database.url = "{database_url(Surehook([named.file.parent / "data"], port))}"\n')
            with named.start(f"worker --listen {worker}", worker), named.start(f"serve --listen {other}", other):
                assert f"configuration: {named.file}" in named.run("doctor")
                assert [repository["name"] for repository in json.loads(named.run("repo list --json"))] == ["app"]
            with named.file.open("a") as file:
                file.write('database.pooler = "transaction"')
            assert "pooler" in named.run("backup copy", 1)


def test_the_system_file_applies_only_to_its_own_installation(system):
    system.file.write_text('[database]\nurl = "host=/production"\nschema = "hooks"')
    assert system.show()["data_dir"] == "/var/lib/surehook"
    assert system.show(SUREHOOK_CONFIG="") == system.show()
    for options in ("", "--data /var/lib/surehook/", f"--data other --config {SYSTEM_FILE}"):
        assert system.show(options)["database"]["url"] == "host=/production"
    for options in ("--data other", "--config /dev/null"):
        assert system.show(options)["database"]["url"] == ""
    assert system.show(SUREHOOK_DATABASE_URL="host=/production password=x")["database"]["schema"] == "hooks"
    assert "different database" in system.run("repo list --database-url host=/other", 1)
    assert '"hooks"' not in system.run("migrate --receiver --print")


def test_an_invalid_system_file_stops_only_the_commands_that_need_it(system):
    system.file.write_text('data_dir = "/var/lib/production"\nbroken')
    for line in ("repo list", "repo list --data /var/lib/production", "serve"):
        assert f"{SYSTEM_FILE} is invalid: line 2" in system.run(line, 1)
    assert json.loads(system.run("doctor --json", 1))["findings"][0]["check"] == "configuration"
    for line in ("event schema", "key generate key", "completions bash", "config check --data other"):
        system.run(line)
    for line in ("receive list", "demo --once"):
        assert "/missing" in system.run(f"{line} --database-url host=/missing", 1)
    assert SYSTEM_FILE not in system.run(f"repo list --server http://127.0.0.1:{free_port()}", 1, SUREHOOK_TOKEN="x")
    assert not (system.root / "lib/production").exists()


def test_an_unreadable_system_file_does_not_lead_to_a_second_installation(system):
    system.file.touch(0o640)
    system.wrapper += NOBODY
    personal = system.root / ".local/share/surehook"
    (personal / "demo").mkdir(parents=True)
    for line in ("repo list", "repo list --data /var/lib/surehook", "serve --database-url host=/x", "config check"):
        assert "sudo -u surehook" in system.run(line, 1)
    assert "it cannot be read" in system.run("config show --data other")
    assert "/missing" in system.run("repo list --database-url host=/missing", 1)
    (personal / "repositories").mkdir()
    assert f"using your own installation in {personal}" in system.run("migrate --print")


def test_a_user_who_cannot_use_the_data_directory_keeps_their_own_installation(system):
    system.file.write_text('data_dir = "/var/lib"\ndatabase.schema = "production"')
    system.wrapper += NOBODY
    assert system.show()["database"]["schema"] == "production"
    (system.root / ".local/share/surehook/repositories").mkdir(parents=True)
    shown = system.run("config show")
    assert "using your own installation" in shown
    assert "production" not in shown


def test_a_new_key_belongs_to_the_owner_of_the_configured_data_directory(system):
    data = system.root / "data"
    data.mkdir()
    os.chown(data, 65534, 65534)
    system.file.write_text(f'data_dir = "{data}"')
    system.run("key generate key")
    assert (system.root / "key").owner() == data.owner()


def test_the_default_key_is_used_and_an_unused_key_is_reported(named):
    copy_cluster(named.file.parent / "data")
    named.file.write_text('data_dir = "data"')
    unused, default = named.file.with_name("master.key"), named.file.with_name("default-master.key")
    named.run(f"key generate {unused}")
    named.run("repo create app")
    assert named.show()["master_key_file"] == ""
    assert f"the master key {unused} is not in use" in named.run("doctor")

    assert "uses it" in named.run(f"key generate {default}")
    assert named.show()["master_key_file"] == str(default)
    named.run("key encrypt")
    report = named.run("doctor")
    assert "not in use" not in report and "not encrypted" not in report
    assert named.show(SUREHOOK_MASTER_KEY_FILE=str(unused))["master_key_file"] == str(unused)


def test_an_old_git_gets_a_warning_from_doctor_and_serve(named):
    program, port = named.root / "old-git", free_port()
    program.write_text('#!/bin/sh\ncase "$*" in *--version) echo git version 2.30.2 ;; *) exec git "$@" ;; esac\n')
    program.chmod(0o755)
    copy_cluster(named.file.parent / "data")
    named.file.write_text(f'data_dir = "data"\nhttp.listen = "{port}"\ngit.program = "{program}"')
    warning = "git version 2.30.2 is older than 2.37"
    with named.start("serve", port):
        assert warning in named.run("doctor")
    assert warning in (named.root / f"{port}.log").read_text()
