"""Divides the gate into the jobs of ./test's queue.

    jobs.py --list STEP    prints the jobs of `upgrade` or `upgrade-between`, the longest first
    jobs.py JOB            runs one, such as upgrade:7 or upgrade:interface, with the binary in SUREHOOK_BINARY

Each format is a job of its own. So is each module `test_NAME.py` besides that of the formats, under its NAME.
"""

import sys
import unittest

import formats
import test_upgrade

STANDARD, BETWEEN = "upgrade", "upgrade-between"


def jobs_of(step: str) -> list[str]:
    newest, *earlier = map(str, reversed(formats.numbers()))
    modules = {path.stem.removeprefix("test_") for path in formats.ROOT.glob("test_*.py")} - {"upgrade"}
    names = {STANDARD: [newest, *sorted(modules), *earlier], BETWEEN: earlier}[step]
    return [f"{step}:{name}" for name in names]


def suite_of(job: str) -> unittest.TestSuite:
    step, _, name = job.partition(":")
    if not name.isdigit():
        return unittest.defaultTestLoader.loadTestsFromName(f"test_{name}")

    select = test_upgrade.standard_tests if step == STANDARD else test_upgrade.long_tests
    return select(int(name))


def main(arguments: list[str]) -> int:
    match arguments:
        case ["--list", step] if step in (STANDARD, BETWEEN):
            print("\n".join(jobs_of(step)))
            return 0
        case [job] if job in jobs_of(STANDARD) + jobs_of(BETWEEN):
            result = unittest.TextTestRunner(verbosity=2).run(suite_of(job))
            return 0 if result.testsRun and result.wasSuccessful() else 1
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
