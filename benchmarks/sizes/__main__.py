"""Time operations on real data sizes, each beside the plain tool in the same run.

The reference size (--scale 1) is 50,000 files, and 2 GB in 1,000 tables for each database. Each part has a lab of its
own. Every result is saved at once, and a later result replaces an earlier one of the same operation and size.
"""

import argparse
import shutil
import sys
import time
import traceback
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

from benchmarks import page
from benchmarks.plan import ROOT, CommandError, say
from benchmarks.sizes import databases, files, page_cache, report, results, uploads
from benchmarks.sizes.cluster import Operations
from benchmarks.sizes.results import Result
from holdfast.testing.lab.lab import lab_obstacle

PARTS: dict[str, Callable[[float], AbstractContextManager[Operations]]] = {
    "uploads": uploads.operations,
    "page-cache": page_cache.operations,
    "postgres": partial(databases.operations, databases.POSTGRES),
    "mariadb": partial(databases.operations, databases.MARIADB),
    "files": files.operations,
}
# What must have run before an operation, besides the import.
PREREQUISITES = {
    "incremental-backup": ("full-backup", "second-import"),
    "restore": ("full-backup", "second-import", "incremental-backup"),
    "restore-test": ("full-backup",),
    "staging": ("full-backup",),
}
# Free disk space: for the machines, and for all copies of the reference data with their logs and backups.
MACHINES_GB, REFERENCE_DATA_GB = 5, 50


def select(operations: Operations, wanted: Collection[str], skipped: Collection[str]) -> Operations:
    """Return the wanted operations, by default all, with their prerequisites."""
    names = set(wanted or operations) - set(skipped)
    names |= {"import", *(needed for name in names for needed in PREREQUISITES.get(name, ()))}
    return {name: operation for name, operation in operations.items() if name in names}


def run_part(part: str, scale: float, options: argparse.Namespace) -> bool:
    """Run a part on a new lab, and tell whether all its operations succeeded. Raises CommandError without a lab."""
    succeeded, begun_s = True, time.monotonic()
    say(f"{part} at {scale:g}: making the lab")
    with PARTS[part](scale) as operations:
        if unknown := {*options.operation, *options.skip} - operations.keys():
            say(f"{part} has no {', '.join(sorted(unknown))}; it has {', '.join(operations)}")
        for name, operation in select(operations, options.operation, options.skip).items():
            say(f"[{time.monotonic() - begun_s:.0f} s] {name}")
            result = Result(part, name, scale)
            try:
                operation(result)
            except Exception as error:  # The lab took long to fill, and the other operations can still use it.
                result.error = str(error) if isinstance(error, CommandError) else traceback.format_exc()
                succeeded = False
            results.append(options.results, result)
            say(result.summary())
            if name == "import" and result.seconds is None:
                say("the other operations need the data")
                break
    return succeeded


def parse_arguments() -> argparse.Namespace:
    """Return the options of the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.sizes", description=__doc__)
    repeated = partial(parser.add_argument, action="append", default=[])
    repeated("--only", choices=PARTS, help="run this part; may be repeated")
    repeated("--operation", help="run this operation of the table, and those it needs; may be repeated")
    repeated("--skip", metavar="OPERATION", help="leave this operation out; may be repeated")
    repeated("--scale", type=float, help="the share of the reference size, by default 0.1; may be repeated")
    parser.add_argument("--results", type=Path, default=ROOT / "build/sizes.jsonl", help="where results are saved")
    parser.add_argument("--report", action="store_true", help="run nothing: print the saved results")
    parser.add_argument("--page", action="store_true", help="run nothing: put them into docs/measured.md")
    return parser.parse_args()


def main() -> int:
    """Measure or report. Returns 1 if an operation has failed."""
    options = parse_arguments()
    if options.report or options.page:
        text = report.render(results.load(options.results))
        sys.stdout.write(f"{text}\n")
        if options.page:
            page.write(report.TITLE, text)
        return 0
    if reason := lab_obstacle():
        sys.exit(reason)
    scales, succeeded = sorted(options.scale or [0.1]), True
    needed_gb = MACHINES_GB + REFERENCE_DATA_GB * scales[-1]
    if shutil.disk_usage("/var/lib").free < needed_gb * 1e9:
        sys.exit(f"this size needs {needed_gb:.0f} GB of free disk space")
    for scale in scales:
        for part in options.only or PARTS:
            if part in report.SCALED_PARTS or scale == scales[0]:
                try:
                    succeeded &= run_part(part, scale, options)
                except CommandError as error:
                    say(f"FAILED: the lab of {part}: {error}")
                    succeeded = False
    return int(not succeeded)


if __name__ == "__main__":
    sys.exit(main())
