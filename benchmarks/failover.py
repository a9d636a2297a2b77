"""What a failure costs clients: the same drills several times in several variants, and the longest gaps as a table.

Every run is a whole drill with its evidence and its checker. A run whose drill is not kept is counted, not left out.
Only a run during which strangers took the computer's processors away is made again, unless it lost something.
The variants are the same cluster with other timings: without the watch over the leader's host, and the timings that
Patroni and Pigsty (its preset ``fast``) come with. What else those projects do differently is not in them.
A run takes about 75 minutes. ``--keep FILE`` adds each row to a file, whose rows are not measured again.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import page
from benchmarks.plan import HOLDFAST, TIMEOUT_S, CommandError, cluster, run, say, status_of
from benchmarks.steal import TOLERATED, StealMonitor
from holdfast.testing.lab.lab import lab_obstacle

# Drill → what fails, in words, and the clients whose longest gap is shown.
DRILLS = {
    "leader-power-off": ("power cut of the database leader's server", "orders"),
    "both-leaders-power-off": ("the same, just after that server became etcd's leader", "orders"),
    "leader-isolated": ("the leader's server is cut off from everybody", "orders"),
    "leader-freeze": ("the leader's server freezes, then resumes", "orders"),
    "leader-crash": ("the leader's PostgreSQL is killed", "orders"),
    "switchover": ("planned switchover of the database", "orders"),
    "vip-holder-power-off": ("power cut of the floating address's server", "pages"),
    "cache-primary-power-off": ("power cut of the cache primary's server", "cache writes"),
}
# The drill by which the variants are compared. Holdfast as it is runs it twice as often as other drills.
HEADLINE = "leader-power-off"
# What the loss of the floating address' holder costs, and not that of the database's leader on the same host.
APART = "vip-holder-power-off"
CLIENTS = {"orders": "write order", "sql": "sql write", "pages": "read page", "cache writes": "cache write"}
TITLE = "What a failure costs customers"
MEANING = """\
`python -m benchmarks.failover`: three lab machines, each with edge, shop, database and cache. A run is a whole drill:
the failure under load, then a check of all acknowledged writes. *Gap*: the longest time between two successful
requests of one kind, in seconds. *Broken*: the drill found a violation, or missed a promised time. *Taken*: the
largest share of the processors that other users of the computer took."""
COMPARISON = """\
The rows of *timings* repeat the first failure without `early_failover`. Patroni's are its defaults, and Pigsty's
its preset *fast*; nothing else was taken from these projects."""
COLUMNS = ("median gap", "worst gap", "writes lost", "drills", "taken", "measured")
MACHINES = 3
# For how long all runs together wait for processors (s), and how often a run without them is made again.
REST_S, AGAIN = 3600.0, 2
# Exit codes of a drill that ran: kept, broken, unknown.
RAN = (0, 4, 5)


@dataclass(frozen=True, slots=True)
class Variant:
    """A cluster to compare with: whether the watch is on, and settings of Patroni that are not ours."""

    watch: bool
    settings: Mapping[str, int] = field(default_factory=dict)


DEFAULT_VARIANT = "as it is"
VARIANTS = {
    DEFAULT_VARIANT: Variant(watch=True),
    "Holdfast's": Variant(watch=False),
    # https://patroni.readthedocs.io, dynamic configuration: ttl, loop_wait, retry_timeout, primary_start_timeout.
    "Patroni's": Variant(
        watch=False, settings={"ttl": 30, "loop_wait": 10, "retry_timeout": 10, "primary_start_timeout": 300}
    ),
    # https://pigsty.io, high availability, preset "fast" of 2026-11.
    "Pigsty's": Variant(
        watch=False, settings={"ttl": 20, "loop_wait": 5, "retry_timeout": 5, "primary_start_timeout": 15}
    ),
}


@dataclass(frozen=True, slots=True)
class Row:
    """One drill in one variant, run after run: longest gaps in seconds by path, what was lost, and the verdicts.

    ``taken``: the largest share of the computer's processors that was taken away in ten seconds of each run.
    ``ended``: the day; rows that were kept may be of another one than those beside them.
    """

    drill: str
    variant: str
    gaps_s: dict[str, tuple[float, ...]]
    lost: int
    acknowledged: int
    verdicts: tuple[str, ...]
    taken: tuple[float, ...]
    ended: str = ""


def make_variant(variant: Variant, folder: Path) -> None:
    """Make the cluster in a folder one of a variant. Raises CommandError."""
    file = folder / "cluster.yaml"
    text = file.read_text().replace(", early_failover: false", "")
    if not variant.watch:
        text = text.replace("database: {hosts: [a, b, c]", "database: {hosts: [a, b, c], early_failover: false")
    file.write_text(text)
    run([*HOLDFAST, "apply", "--yes"], folder)
    settings = [word for name, number in variant.settings.items() for word in ("--set", f"{name}={number}")]
    if settings:
        ask = ("patronictl", "-c", "/etc/patroni/config.yml", "edit-config", "--force", "--quiet")
        run([*HOLDFAST, "lab", "shell", "a", "--", *ask, *settings], folder)
        # In the files too, or the cluster reports drift and is not healthy.
        merge = 'merged=$(jq ". + $1" "$0") && printf %s "$merged" > "$0"'
        edit = ("sh", "-c", merge, "/etc/patroni/dynamic.json", json.dumps(dict(variant.settings)))
        for host in "abc":
            run([*HOLDFAST, "lab", "shell", host, "--", *edit], folder)


def run_drill(name: str, seed: int, folder: Path) -> dict[str, Any]:
    """Run one drill and return its record. Raises CommandError when it could not be run."""
    argv = [*HOLDFAST, "drill", "run", name, "--seed", str(seed), "-o", "json"]
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    if done.returncode not in RAN:
        raise CommandError(f"{name}: {(done.stdout + done.stderr)[-3000:]}")
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def run_rested(name: str, seed: int, folder: Path, steal: StealMonitor) -> tuple[dict[str, Any], float]:
    """Run one drill with all processors there; return its record and the largest share that was taken after all.

    A run that lost something is not made again: no computer excuses that.
    """
    for _ in range(AGAIN + 1):
        if name == APART:
            part(folder)
        steal.rest()
        record = run_drill(name, seed, folder)
        if (taken := steal.stolen_share()) <= TOLERATED or any(each["lost"] for each in writes_of(record)):
            break
        say(f"  {name}: up to {taken:.0%} of the processors was taken away; {longest(record, 'write order')}")
    return record, taken


def part(folder: Path) -> None:
    """Hand the lead of the database over when its host holds the floating address as well. Raises CommandError."""
    status = status_of(folder)
    members = [each for each in status["members"] if each["component"] == "postgres"]
    if status["vip_holder"] in {each["host"] for each in members if each["role"] == "leader"}:
        run([*HOLDFAST, "switchover", "--yes"], folder)


def longest(record: dict[str, Any], path: str) -> str:
    """Return the longest gap of one path in words."""
    return ", ".join(f"{path} {each['longest_gap_s']:.2f} s" for each in record["paths"] if each["name"] == path)


def writes_of(record: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the paths of one record whose acknowledged writes may never be lost."""
    return [each for each in record["paths"] if each["name"] in ("write order", "sql write")]


def row_of(drill: str, variant: str, found: Sequence[tuple[dict[str, Any], float]]) -> Row:
    """Put the records of one drill in one variant together, each with the share of the processors that was taken."""
    records = [record for record, _ in found]
    paths = [{each["name"]: each for each in record["paths"]} for record in records]
    gaps = {
        column: tuple(found[path]["longest_gap_s"] for found in paths if path in found)
        for column, path in CLIENTS.items()
    }
    writes = [write for record in records for write in writes_of(record)]
    return Row(
        drill,
        variant,
        gaps,
        sum(each["lost"] or 0 for each in writes),
        sum(each["acknowledged"] for each in writes),
        tuple(record["verdict"] for record in records),
        tuple(taken for _, taken in found),
        f"{datetime.now(UTC):%Y-%m-%d}",
    )


def kept_rows(keep: Path | None) -> list[Row]:
    """Return the rows of a file, one in each line; none without a file. Raises CommandError."""
    if keep is None or not keep.exists():
        return []
    try:
        return [_kept(json.loads(line)) for line in keep.read_text().splitlines()]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise CommandError(f"{keep} holds no rows of this benchmark: {error!r}") from error


def _kept(row: dict[str, Any]) -> Row:
    gaps_s = {column: tuple(values) for column, values in row["gaps_s"].items()}
    return Row(**{**row, "gaps_s": gaps_s, "verdicts": tuple(row["verdicts"]), "taken": tuple(row["taken"])})


def keep_row(row: Row, keep: Path | None) -> None:
    """Append a row to a file, if there is one to keep it in."""
    if keep is not None:
        with keep.open("a") as file:
            file.write(f"{json.dumps(asdict(row))}\n")


def _cells(row: Row) -> tuple[str, ...]:
    """Return the cells of a row under `COLUMNS`."""
    _, clients = DRILLS[row.drill]
    gaps = row.gaps_s[clients]
    shown = (seconds(median(gaps)), seconds(max(gaps))) if gaps else ("-", "-")
    lost = f"{row.lost} of {row.acknowledged:,}"
    verdicts = ", ".join(f"{row.verdicts.count(verdict)} {verdict}" for verdict in sorted(set(row.verdicts)))
    return (*shown, lost, verdicts, f"{max(row.taken):.0%}", row.ended)


def seconds(gap_s: float) -> str:
    """Return a gap with as many digits as mean something."""
    return f"{gap_s:.{2 if gap_s < 10 else 1}f}"


def section(rows: Sequence[Row]) -> str:
    """Return the section of the page: the failures, and then the first one with other timings."""
    failures = [(*DRILLS[row.drill], *_cells(row)) for row in rows if row.variant == DEFAULT_VARIANT]
    others = [row for row in rows if row.variant != DEFAULT_VARIANT]
    timings = [(f"{row.variant} timings", DRILLS[row.drill][1], *_cells(row)) for row in others]
    parts = [MEANING, page.table(("failure", "clients", *COLUMNS), failures + timings)]
    return "\n\n".join([*parts, COMPARISON] if timings else parts)


def wanted(drills: Sequence[str], variants: Sequence[str], measured: Sequence[Row]) -> dict[str, list[str]]:
    """Return the drills that are still to run, by variant. Only the default variant runs others than `HEADLINE`."""
    known = {(row.variant, row.drill) for row in measured}
    missing: dict[str, list[str]] = {}
    for variant, drill in product(variants, drills):
        if (variant == DEFAULT_VARIANT or drill == HEADLINE) and (variant, drill) not in known:
            missing.setdefault(variant, []).append(drill)
    return missing


def measure(todo: Mapping[str, Sequence[str]], runs: int, folder: Path, rows: list[Row], keep: Path | None) -> None:
    """Run the drills of all variants, and put their rows after those that are there."""
    steal = StealMonitor(REST_S)
    for name, drills in todo.items():
        make_variant(VARIANTS[name], folder)
        for drill in drills:
            records = []
            for seed in range(2 * runs if (name, drill) == (DEFAULT_VARIANT, HEADLINE) else runs):
                record, taken = run_rested(drill, seed, folder, steal)
                records.append((record, taken))
                gaps = ", ".join(longest(record, path) for path in CLIENTS.values())
                say(f"  {name}, {drill}: {record['verdict']}, {gaps}; {taken:.0%} taken; {record['reason'][:160]}")
            rows.append(row_of(drill, name, records))
            keep_row(rows[-1], keep)
            # An interrupted benchmark still shows its results so far.
            say(section(rows))


def main() -> int:
    """Run all drills and print the table; return 1 when something acknowledged was lost."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--drills", nargs="+", default=tuple(DRILLS), choices=tuple(DRILLS))
    parser.add_argument("--variants", nargs="+", default=tuple(VARIANTS), choices=tuple(VARIANTS))
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--keep", type=Path, help="a file of rows: those in it are not run again, new ones are added")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()
    if reason := lab_obstacle():
        sys.exit(reason)
    try:
        rows = kept_rows(chosen.keep)
        if todo := wanted(chosen.drills, chosen.variants, rows):
            with cluster(MACHINES) as folder:
                measure(todo, chosen.runs, folder, rows, chosen.keep)
    except CommandError as error:
        sys.exit(str(error))
    sys.stdout.write(f"{section(rows)}\n")
    if chosen.page:
        page.write(TITLE, section(rows))
    return 1 if any(row.lost for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
