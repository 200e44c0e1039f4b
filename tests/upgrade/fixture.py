"""Stores a release's installation in an archive, and sets it up again in another directory."""

import fcntl
import os
import re

import formats
import recordings
from installation import DATABASES
from scenario import Scenario

INSTALLATION_ARCHIVE = "installation.tar.gz"
# Each format has its own receiver address, except that format 3 has that of format 2.
ADDRESS_OWNERS = {3: 2}
# A loaded dump is a copy, but stands for the release's own database. It keeps a different timeline, as after a failover.
MAKE_ORIGINAL = """
DO $$ BEGIN
    IF to_regclass('outbox_identity') IS NOT NULL THEN
        UPDATE outbox_identity SET identity = outbox_database_identity() || '0';
    END IF;
    IF to_regproc('outbox_location') IS NOT NULL THEN
        UPDATE outbox_identity SET home = outbox_location();
    END IF;
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('outbox_identity') AND attname = 'addresses') THEN
        UPDATE outbox_identity SET addresses = '{}', server_start = NULL;
    END IF;
END $$
"""


def save(site, contents, archive):
    """Archives these files and a dump of each database. No server may be running."""
    for database in DATABASES:
        dump = site.run("pg_dump", "--no-owner", site.url(database))
        # Older versions of psql do not know these commands.
        (site.root / f"{database}.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*", "", dump))
    site.run("tar", "--acls", "-czf", archive, *contents, *(f"{database}.sql" for database in DATABASES))


class Fixture:
    """A recorded format in an empty installation."""

    def __init__(self, number, site):
        self.number = number
        self.site = site
        self.directory = formats.directory(number)
        self.expected = recordings.read(number, recordings.EXPECTED)
        self.scenario = Scenario(number, site)
        site.credentials = self.expected["tokens"]

    def unpack(self, archive, *options):
        tar = ("tar", "--no-same-owner", "--preserve-permissions", "--acls")
        self.site.run(*tar, "-xzf", self.directory / archive, *options)

    def load(self, archive=INSTALLATION_ARCHIVE, old_root=None):
        """Sets up the release's installation, which was in `old_root`. The site's binary has not opened it yet."""
        old_root = old_root or self.expected["root"]
        self.unpack(archive)
        for database in DATABASES:
            self.site.sql((self.site.root / f"{database}.sql").read_text(), database)
        self.site.sql(MAKE_ORIGINAL)
        self.scenario.each("relocate", old_root)
        self.site.move_column("inbox_builds", "folder", old_root, "inbox")

    def restore(self, backup):
        self.unpack(INSTALLATION_ARCHIVE, "--anchored", "--exclude=data")
        self.site.cli(f"restore {backup} --resume")
        self.scenario.each("relocate", self.expected["root"])

    def start_receiver(self):
        """Listens where the stored URLs point. Format 1 has no encrypted ones, so its URLs follow the receiver."""
        address = self.expected.get("receiver")
        if address:
            self.take_turn()
        self.site.start_receiver(address)
        if not address:
            self.site.sql(f"UPDATE endpoints SET url = '{self.site.receiver.url}/' || name")

    def take_turn(self) -> None:
        """Waits for the other job that uses the receiver's address, and keeps the next one waiting until the site closes."""
        lock = os.open(formats.directory(ADDRESS_OWNERS.get(self.number, self.number)), os.O_RDONLY)
        self.site.callback(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX)
