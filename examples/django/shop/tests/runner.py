"""A test runner that installs surehook's schema in Django's test database."""

import os
import subprocess
from typing import Any

from django.db import connection
from django.db.models.signals import pre_migrate
from django.test.runner import DiscoverRunner
from psycopg.conninfo import make_conninfo


def install_surehook(using: str, **_: Any) -> None:
    if using != "default":
        return
    connection.ensure_connection()
    info = connection.connection.info
    url = make_conninfo(info.dsn, password=info.password or None)
    environment = os.environ | {"SUREHOOK_DATABASE_URL": url, "SUREHOOK_SCHEMA": "surehook"}
    subprocess.run(["surehook", "migrate"], env=environment, stdout=subprocess.DEVNULL, check=True)
    # Django sends the signal once for each application.
    pre_migrate.disconnect(install_surehook)


class Runner(DiscoverRunner):
    def setup_databases(self, **options: Any) -> Any:
        # The schema then exists before your own migrations run, and before --parallel copies the database.
        pre_migrate.connect(install_surehook)
        return super().setup_databases(**options)
