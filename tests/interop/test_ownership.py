"""Commands that root runs leave data that the service account can use."""

import json
import shutil

import pytest
from harness.account import ACCOUNT, Site, account_directory, create_machine, foreign_files
from harness.history import Clone
from harness.installation import stderr_of
from harness.processes import run, wait_for
from harness.web import recorder

pytestmark = pytest.mark.ownership


class Original:
    """A running installation, and its backup, which is read-only and private to root."""

    def __init__(self, machine, site, requests):
        self.machine, self.site, self.requests = machine, site, requests
        self.clone, self.backup = Clone(machine / "clone"), machine / "backup"
        self.assert_push_arrives(site)
        site.root("backup", self.backup)
        run(["chmod", "-R", "a-w,go=", self.backup])

    def assert_push_arrives(self, site, repository="team/app"):
        commit = site.push(self.clone, repository)
        wait_for("the webhook", lambda: any(request.payload["after"] == commit for request in self.requests))

    def new_site(self, name, *, external=True):
        """The original's cluster also serves as the external server."""
        data, options = self.machine / name / "data", []
        if external:
            self.site.sql(f"CREATE DATABASE {name}")
            options = ["--database-url", self.site.url(name)]
        site = Site(self.machine, data, *options)
        site.use_key(self.site.key)
        return site

    def anonymous_backup(self, path):
        """Copies the backup without the account's name, which 0.1.0 did not record."""
        manifest = shutil.copytree(self.backup, path) / "backup.json"
        fields = json.loads(manifest.read_text())
        del fields["account"]
        manifest.write_text(json.dumps(fields))
        return path

    def assert_account_serves(self, site):
        assert foreign_files(site.data) == []
        with site.running(site.account, "serve"):
            self.assert_push_arrives(site)


@pytest.fixture(scope="module")
def original():
    with create_machine() as machine, recorder() as (url, requests):
        (machine / "link").symlink_to(account_directory(machine / "volume"))
        site = Site(machine, machine / "link")
        site.use_key(site.key)
        site.root("repo", "create", "team/app")
        site.root("endpoint", "add", "ci", "--repo=team/*", "--url", url, "--allow-private", "--secret=secret")
        with site.running(site.account, "serve"):
            yield Original(machine, site, requests)


def test_administration_beside_the_running_service(original):
    site = original.site
    for line in (
        "repo create deep/group/new",
        "repo set deep/group/new --default-branch main --protect main",
        "repo rename deep/group/new team/new",
        "repo delete team/new",
        "repo undelete team/new",
        f"repo follow file://{site.data}/repositories/team/app.git --name mirrors/app",
        "repo fetch mirrors/app",
        "repo unfollow mirrors/app",
        "repo delete mirrors/app",
        f"key generate --add {site.key}",
        "key rotate",
        f"backup {site.data}/backup",
        "migrate --receiver",
        "receive list",
        "doctor",
    ):
        site.root(*line.split())
        assert foreign_files(site.data) + foreign_files(site.key) == [], line
    original.assert_push_arrives(site, "team/new")
    assert original.backup.owner() == "root"


@pytest.mark.parametrize(
    ("target", "database"), [("owned", "external"), ("missing", "embedded"), ("mounted", "external")]
)
def test_restore(original, target, database):
    site = original.new_site(f"{target}_{database}", external=database == "external")
    if target == "owned":
        site.data.parent.mkdir()
        account_directory(site.data)
    elif target == "mounted":
        site.data.mkdir(parents=True)
    assert f"belongs to {ACCOUNT.pw_name}" in run([*site.root.command, "restore", original.backup, "--resume"])
    original.assert_account_serves(site)


@pytest.mark.parametrize("name", ["surehook", "archivist"])
def test_an_anonymous_backup_goes_to_the_service_account_or_its_owner(original, tmp_path, name):
    site, backup = original.new_site(f"for_{name}"), original.anonymous_backup(tmp_path / "backup")
    if name != "surehook":
        shutil.chown(backup, ACCOUNT.pw_uid)
    run([*with_account(tmp_path, name, "/nonexistent"), *site.root.command, "restore", backup])
    assert foreign_files(site.data) == []


def with_account(directory, name, home):
    """Returns a command prefix that renames the account in a private mount namespace."""
    passwd = directory / "passwd"
    passwd.write_text(f"root:x:0:0::/root:/bin/sh\n{name}:x:{ACCOUNT.pw_uid}:{ACCOUNT.pw_gid}::{home}:/bin/sh\n")
    return ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/passwd; exec "$@"', passwd]


def test_the_first_command_creates_the_service_accounts_home(original, tmp_path):
    site = original.new_site("home")
    run([*with_account(tmp_path, "surehook", site.data), *site.root.command, "repo", "create", "app"])
    assert foreign_files(site.data) == []


def test_links_are_followed_with_the_accounts_permissions(original, tmp_path):
    site, private = original.new_site("links"), tmp_path / "private"
    private.mkdir(0o700)
    (private / "file").write_text("line\npartial")
    backup = shutil.copytree(original.backup, tmp_path / "backup")
    (backup / "repositories/extra").symlink_to(private)
    assert "nobody cannot read" in stderr_of(site.root, "restore", backup)

    site.root("restore", original.backup)
    repository, volume = site.data / "repositories/team/app.git", account_directory(site.files / "volume")
    (volume / "file").write_text("kept")
    (repository / "volume").symlink_to(volume)
    (repository / "logs/link").symlink_to(private / "file")
    site.root("backup", site.data / "first")
    (volume / "file").unlink()
    assert (site.data / "first/repositories/team/app.git/volume/file").read_text() == "kept"
    assert (private / "file").read_text() == "line\npartial"

    (repository / "extra").symlink_to(private)
    assert "nobody cannot read" in stderr_of(site.root, "backup", site.data / "second")
    assert not (site.data / "second").exists()


def test_services_that_run_as_root_create_no_files_of_their_own(original):
    """So the account can take over even if they are killed."""
    site = original.new_site("services")
    site.root("restore", original.backup, "--resume")
    site.root("repo", "set", "team/app", "--protect", "release/*")
    (site.data / "repositories/team/app.git/left-by-an-earlier-server").mkdir()
    with site.running(site.root, "serve"):
        original.assert_push_arrives(site)
        assert foreign_files(site.data / "repositories") == []
    for surehook in (site.root, site.account):
        with site.running(surehook, "receive", "--secret=secret", "--exec=true"):
            assert foreign_files(site.data / "receive") == []
    original.assert_account_serves(site)


def test_a_forgotten_database_url_creates_no_database(original):
    site = original.new_site("forgotten")
    account_directory(site.data.parent)
    site.root("repo", "create", "app")
    assert "pass --database-url" in stderr_of(site.keyless, "repo", "list")
    assert [path.name for path in site.data.iterdir()] == ["repositories"]
    # A receiver may have an embedded cluster in the same directory.
    site.keyless("migrate", "--receiver")
    assert site.keyless("receive", "list") == []
    assert "pass --database-url" in stderr_of(site.keyless, "repo", "list")
    assert foreign_files(site.data) == []
