"""Runs a command, and writes to a file the processor time of everything that it started, in seconds.

Usage: processor_time.py FILE COMMAND [ARGUMENT]...

The shell's `times` omits processes that outlive their parent, such as the PostgreSQL of a test binary. This program
adopts those processes, and so gets their times too.
"""

import ctypes
import os
import resource
import signal
import subprocess
import sys
import time
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
# How long the adopted processes may take to end after the command. Any that remain are not counted.
ORPHAN_WAIT_S = 3.0


def wait_for(command: int) -> int:
    """Reaps children until the command ends, and returns its exit code."""
    while True:
        child, status = os.wait()
        if child == command:
            return os.waitstatus_to_exitcode(status)


def reap_orphans() -> None:
    deadline = time.monotonic() + ORPHAN_WAIT_S
    while time.monotonic() < deadline:
        try:
            child, _ = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return
        if child == 0:
            time.sleep(0.02)


def main() -> int:
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # Ctrl-C reaches the command too, and this program ends with it.
    signal.signal(signal.SIGINT, lambda _number, _frame: None)

    command = subprocess.Popen(sys.argv[2:])
    exit_code = wait_for(command.pid)
    reap_orphans()

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    Path(sys.argv[1]).write_text(f"{usage.ru_utime + usage.ru_stime:.0f}\n")
    return 0 if exit_code == 0 else 1


if __name__ == "__main__":
    sys.exit(main())
