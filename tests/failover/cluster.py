"""The installation under test: three PostgreSQL nodes under Patroni, and three surehook servers."""

import json
import os
import pwd
import secrets
import shutil
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
from machines import Failure, Machine, Volume, free_ports, get, kill, run, wait_for

PASSWORD = secrets.token_hex(16)
# Keep these in step with docs/guides/high-availability.md. Patroni accepts no ttl below 20.
PATRONI = {
    "ttl": 20,
    "loop_wait": 2,
    "retry_timeout": 9,
    "primary_start_timeout": 0,
    "synchronous_mode": True,
    "synchronous_mode_strict": True,
    "postgresql": {"use_pg_rewind": True, "parameters": {"wal_keep_size": "512MB"}},
}


class Node(Machine):
    """Patroni, with its Raft member and its PostgreSQL server."""

    def __init__(self, name: str, root: Path, ports: list[int], raft_ports: list[int]) -> None:
        self.port, self.api_port, raft_port = ports
        home = root / name
        home.mkdir()
        self.data = home / "data"
        (home / "patroni.yml").write_text(json.dumps(self.settings(name, home, raft_port, raft_ports)))
        account: dict[str, Any] = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(home, nobody.pw_uid, nobody.pw_gid)
            account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        command = [Path(os.environ["DRILL_PATRONI"]), home / "patroni.yml"]
        super().__init__(name, command, root / f"{name}.log", cwd=home, **account)

    def settings(self, name: str, home: Path, raft_port: int, raft_ports: list[int]) -> dict[str, Any]:
        return {
            "scope": "drill",
            "name": name,
            "restapi": dict.fromkeys(["listen", "connect_address"], f"127.0.0.1:{self.api_port}"),
            "raft": {
                "data_dir": str(home / "raft"),
                "self_addr": f"127.0.0.1:{raft_port}",
                "partner_addrs": [f"127.0.0.1:{port}" for port in raft_ports if port != raft_port],
            },
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": PATRONI, "initdb": [{"encoding": "UTF8"}, "data-checksums", "no-sync"]},
            "postgresql": dict.fromkeys(["listen", "connect_address"], f"127.0.0.1:{self.port}")
            | {
                "data_dir": str(self.data),
                "pgpass": str(home / "pgpass"),
                "authentication": {
                    role: {"username": role, "password": PASSWORD} for role in ("superuser", "replication")
                },
                "pg_hba": [f"host {database} all 127.0.0.1/32 scram-sha-256" for database in ("all", "replication")],
                "parameters": {"unix_socket_directories": ""},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            },
        }

    def postmaster(self) -> list[psutil.Process]:
        """Patroni detaches PostgreSQL, so it is not among Patroni's descendants."""
        with suppress(OSError, ValueError, psutil.Error):
            process = psutil.Process(int((self.data / "postmaster.pid").read_text().partition("\n")[0]))
            # The file outlives a killed server, whose id can be reused.
            if Path(process.cwd()) == self.data:
                return [process]
        return []

    def roots(self) -> list[psutil.Process]:
        return super().roots() + self.postmaster()

    def kill_postgres(self) -> None:
        kill(self.postmaster())

    def shut_down(self) -> None:
        """Unlike a kill, this lets PostgreSQL release its shared memory."""
        kill(super().roots())
        for process in self.postmaster():
            with suppress(psutil.Error):
                process.send_signal(signal.SIGQUIT)
                process.wait(5)
        self.kill()

    def has_role(self, role: str) -> bool:
        return self.running and get(f"http://127.0.0.1:{self.api_port}/{role}")[0] == 200


class Server(Machine):
    """One `surehook serve`."""

    def __init__(self, name: str, binary: Path, data: Path, port: int, database_url: str) -> None:
        self.data = data
        self.address = f"127.0.0.1:{port}"
        self.surehook: list[str | Path] = [binary, "--data", data, "--database-url", database_url]
        command = [*self.surehook, "serve", "--listen", self.address, "--public-url", "http://git.invalid"]
        super().__init__(name, command, data.with_name(f"{name}.log"))

    def __call__(self, *arguments: str) -> Any:
        return json.loads(run([*self.surehook, *arguments, "--json"]))

    def status(self, path: str, token: str = "") -> int:
        return get(f"http://{self.address}{path}", token)[0]

    def wait_until_ready(self) -> None:
        wait_for(f"{self.name} to be ready", lambda: self.status("/readyz") == 200)

    def wait_for_git(self, subcommand: str) -> None:
        """Returns while this server runs that Git command, or after 10 s. A fault does the most harm then."""
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            with suppress(psutil.Error):
                commands = [child.cmdline() for root in self.roots() for child in root.children()]
                if any(subcommand in words and "--advertise-refs" not in words for words in commands):
                    return
            time.sleep(0.005)

    def has_locked_hosted_ref(self) -> bool:
        locks = ("HEAD.lock", "refs/**/*.lock")
        return any(any(self.data.glob(f"repositories/hosted-*.git/{lock}")) for lock in locks)

    def wipe(self) -> None:
        self.shut_down()
        shutil.rmtree(self.data)

    def shut_down(self) -> None:
        self.kill()
        # Root's hook socket is outside the data directory.
        with suppress(OSError):
            storage = (self.data / "repositories/storage-id").read_text().strip().replace("-", "")
            Path(f"/run/surehook/{storage}.bell").unlink()


class Cluster:
    """Servers a and b share a data directory, which has the hosted repositories. Server c has only mirrors."""

    def __init__(self, root: Path, binary: Path) -> None:
        ports = free_ports(12)
        self.nodes = [Node(f"postgres-{n + 1}", root, ports[n:9:3], ports[6:9]) for n in range(3)]
        self.servers = [
            Server(f"server-{name}", binary, root / data, ports[9 + n], self.url(first=n))
            for n, (name, data) in enumerate([("a", "shared"), ("b", "shared"), ("c", "local")])
        ]
        self.hosts, self.follower = self.servers[:2], self.servers[2]
        self.volume = Volume(root / "shared")

    def url(self, first: int = 0, user: str = "surehook", database: str = "surehook") -> str:
        """Each server lists another node first, so that a failed node is met in every position."""
        hosts = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes[first:] + self.nodes[:first])
        return f"postgres://{user}:{PASSWORD}@{hosts}/{database}?target_session_attrs=read-write&connect_timeout=2"

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        wait_for("Patroni to start a primary and two standbys", self.replicating)
        role = f"CREATE ROLE surehook LOGIN PASSWORD '{PASSWORD}'"
        url = self.url(user="superuser", database="postgres")
        run(["psql", "-X", url, "-c", role, "-c", "CREATE DATABASE surehook OWNER surehook"])
        for server in self.servers:
            server.start()
            server.wait_until_ready()

    def restore(self) -> None:
        """Brings every machine back, and waits until the cluster can survive another fault."""
        self.volume.thaw()
        for machine in [*self.nodes, *self.servers]:
            machine.start()
        wait_for("a primary and two standbys", self.replicating)
        for server in self.servers:
            server.wait_until_ready()

    def stop(self) -> None:
        # A process that waits for the disk cannot be killed.
        with suppress(Failure):
            self.volume.thaw()
        for server in self.servers:
            server.shut_down()
        self.volume.unmount()
        for node in self.nodes:
            node.shut_down()

    def replicating(self) -> bool:
        for node in self.nodes:
            if node.process and node.process.poll() is not None:
                raise Failure(f"Patroni exited; see {node.log}")
        roles = ("primary", "synchronous", "asynchronous")
        return all(any(node.has_role(role) for node in self.nodes) for role in roles)

    def primary(self) -> Node:
        return wait_for("a primary", lambda: next((node for node in self.nodes if node.has_role("primary")), None))

    def active(self) -> Server | None:
        """The server to which a load balancer would send Git requests. Releases without standbys respond 4xx."""
        return next((server for server in self.hosts if 0 < server.status("/readyz/git") < 500), None)
