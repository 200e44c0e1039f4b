"""Kills and freezes the machines of a replicated installation under load, and audits its webhooks."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from audit import violations
from cluster import Cluster, Node, Server
from load import Load
from machines import Failure, wait_for

FAULTS = {
    "kill-postgres": "PostgreSQL is killed on the primary, and Patroni survives",
    "kill-primary": "the primary is killed with its Patroni",
    "freeze-primary": "the primary is frozen with its Patroni",
    "kill-active": "the active server of the shared data directory is killed",
    "freeze-active": "that server is frozen",
    "freeze-follower": "the server that has only mirrors is frozen",
    "wipe-follower": "that server is killed, and returns with an empty disk",
    "hang-disk": "the disk of the shared data directory hangs until an alert opens; needs root",
}
COLUMNS = ("database", "api", "publish", "push", "follow")
KILL_GOAL_S = 15
FREEZE_GOAL_S = 45
ALERT_GOAL_S = 90


def hang_disk(cluster: Cluster, load: Load) -> None:
    """No server can replace the shared disk. It must be reported, while published events are still delivered."""
    cluster.volume.hang()
    since = time.monotonic()
    load.log("injected hang-disk")

    def reported() -> bool:
        return any(alert["kind"] == "self_check_failing" for alert in cluster.follower("alert", "list"))

    wait_for("an alert about the disk", reported)
    alerted = time.monotonic()
    published = [stream for stream in load.streams.values() if stream.kind == "publish"]
    wait_for("published events while the disk hangs", lambda: all(stream.resumed(alerted) for stream in published))
    cluster.volume.thaw()
    verdict = "within" if alerted - since < ALERT_GOAL_S else "OVER"
    remark = f"after the thaw; the alert took {alerted - since:.0f} s, {verdict} the goal of {ALERT_GOAL_S} s"
    print_row("hang-disk", resume(cluster, load, time.monotonic()), remark)
    wait_for("the alert to resolve", lambda: not reported())
    cluster.restore()


def inject(fault: str, cluster: Cluster, load: Load) -> float:
    """Returns the time of the fault."""
    action, role = fault.split("-")
    target: Node | Server
    if role == "follower":
        target = cluster.follower
        # An earlier fault may have moved this server's mirrors to another.
        load.follow(target)
        resume(cluster, load, time.monotonic())
        target.wait_for_git("fetch")
    elif role == "active":
        target = wait_for("an active server", cluster.active)
        target.wait_for_git("receive-pack")
    else:
        target = cluster.primary()

    if isinstance(target, Node) and role == "postgres":
        target.kill_postgres()
    elif isinstance(target, Server) and action == "wipe":
        target.wipe()
    elif action == "freeze":
        target.freeze()
    else:
        target.kill()
    load.log(f"injected {fault} on {target.name}")
    injected_at = time.monotonic()
    if isinstance(target, Server) and fault == "freeze-active" and target.has_locked_hosted_ref():
        # That git can still complete its update, so no server may remove its lock.
        print(f"{target.name} froze with a ref locked, and is killed after the takeover", flush=True)
        wait_for("the takeover", cluster.active)
        target.kill()
    return injected_at


def resume(cluster: Cluster, load: Load, since: float) -> dict[str, float]:
    """Waits until all work that started after `since` gets done, and returns the slowest time of each kind."""

    def probed(name: str) -> float | None:
        return next((ended for started, ended in load.probes[name] if started > since), None)

    def times() -> list[tuple[str, str, float | None]]:
        return [
            ("database", "the database", probed("database")),
            *(("api", server.name, probed(server.name)) for server in cluster.servers if server.running),
            *((stream.kind, stream.name, stream.resumed(since)) for stream in load.streams.values()),
        ]

    try:
        wait_for("work to resume", lambda: all(at for _, _, at in times()))
    except Failure as failure:
        raise Failure(f"{failure}: {', '.join(name for _, name, at in times() if not at)}") from None
    return {column: max(at - since for kind, _, at in times() if at and kind == column) for column in COLUMNS}


def print_row(fault: str, seconds: dict[str, float], remark: str = "") -> None:
    print(f"{fault:16}" + "".join(f"{seconds[column]:10.1f}" for column in COLUMNS) + f"  {remark}", flush=True)


def inject_all(faults: list[str], cluster: Cluster, load: Load) -> None:
    resume(cluster, load, time.monotonic())
    print("\nSeconds from each fault until new work is done, with the failed machine still down:\n")
    print(f"{'fault':16}" + "".join(f"{column:>10}" for column in COLUMNS))
    print_row("none", resume(cluster, load, time.monotonic()))
    for fault in faults:
        if fault == "hang-disk":
            hang_disk(cluster, load)
            continue
        injected_at = inject(fault, cluster, load)
        seconds = resume(cluster, load, injected_at)
        goal_s = FREEZE_GOAL_S if fault.startswith("freeze") else KILL_GOAL_S
        print_row(fault, seconds, f"{'within' if max(seconds.values()) < goal_s else 'OVER'} the goal of {goal_s} s")
        load.log("restoring the machine")
        cluster.restore()
        resume(cluster, load, time.monotonic())


def audit(load: Load) -> list[str]:
    print()
    for kind in COLUMNS[2:]:
        streams = [stream for stream in load.streams.values() if stream.kind == kind]
        changes = sum(change.acknowledged for stream in streams for change in stream.changes)
        distinct = sum(len(stream.distinct()) for stream in streams)
        repeats = sum(len(stream.webhooks) for stream in streams) - distinct
        print(f"{kind}: {changes} acknowledged, {distinct} webhooks, {repeats} repeated with the same id")
    return [f"{stream.name}: {violation}" for stream in load.streams.values() for violation in violations(stream)]


def print_alerts(server: Server) -> None:
    for alert in reversed(server("alert", "list", "--all")):
        state = "resolved" if alert["resolved_at"] else "open"
        print(f"{state} alert {alert['kind']}: {alert['details']}")


def drill(faults: list[str], directory: Path) -> list[str]:
    """Returns everything that went wrong."""
    cluster = Cluster(directory, Path(os.environ["SUREHOOK_BINARY"]).absolute())
    load = Load(cluster, directory)
    failures = []
    try:
        print(f"Starting three Patroni nodes and three servers in {directory}", flush=True)
        if "hang-disk" in faults:
            cluster.volume.mount()
        cluster.start()
        load.start()
        try:
            inject_all(faults, cluster, load)
        except Failure as failure:
            failures.append(str(failure))
            cluster.restore()
        load.stop()
        wait_for("the last webhooks", lambda: all(stream.drained() for stream in load.streams.values()))
        print_alerts(cluster.hosts[0])
    except Failure as failure:
        failures.append(str(failure))
    finally:
        cluster.stop()
        load.stop()
    return failures + audit(load)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="./run drill failover",
        description=__doc__,
        epilog="faults:\n"
        + "".join(f"  {name:17}{description}\n" for name, description in FAULTS.items())
        + "\nExits with 1 if the audit fails or work does not resume. A missed goal is only reported.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("faults", nargs="*", metavar="FAULT", help="the faults to inject, in order [default: all]")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data of a run that passes")
    options = parser.parse_args()
    if unknown := [fault for fault in options.faults if fault not in FAULTS]:
        parser.error(f"unknown fault {unknown[0]}; choose from {', '.join(FAULTS)}")

    faults = options.faults or list(FAULTS)
    if not options.faults and os.geteuid() != 0:
        print("Skipping hang-disk, which needs root")
        faults.remove("hang-disk")

    # The machines have sessions of their own, so they must be stopped explicitly.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, interrupt)
    # Not in a private directory: root runs PostgreSQL under another account.
    os.umask(0o022)
    directory = Path(tempfile.mkdtemp(prefix="surehook-failover.", dir="/var/tmp")).resolve()
    directory.chmod(0o755)
    failures = drill(faults, directory)
    print("\n".join(["FAILED", *failures]) if failures else "PASSED: nothing was lost, invented or reordered")
    if failures or options.keep:
        print(f"The logs are in {directory}")
    else:
        shutil.rmtree(directory)
    return 1 if failures else 0


def interrupt(*_: object) -> None:
    # A second signal must not interrupt the cleanup.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    sys.exit(130)


if __name__ == "__main__":
    sys.exit(main())
