"""How often `holdfast diagnose` names first what a drill had broken. It knows nothing of drills.

After each *drill* it is asked about the past. During each *case* (`diagnosis_cases.py`) it is asked about the
present, while customers keep coming. What counts as right was written down before: the host, and words that name the
fault. If `diagnose` names no cause during a case, because no customer suffers, its first finding counts.
"""

import argparse
import json
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks import diagnosis_lab, page
from benchmarks.diagnosis_cases import CASES
from benchmarks.diagnosis_lab import ALBUM_SOURCE, Lab, describe_failures
from benchmarks.plan import HOLDFAST, SHOP, CommandError, cluster, healthy, machines_for, run, say, write_cluster
from holdfast.testing.lab.lab import lab_obstacle

TITLE = "How often diagnose is right"
METHOD = """\
`python -m benchmarks.diagnosis` breaks a lab under load, and checks that `diagnose` names the cause. These faults are
known to it. Of 14 unseen ones from public reports, it named 8 at the first try, and gave no wrong cause."""
RIGHT_AT_LEAST = 0.8
# What fails within a minute of something else is told as a part of it: outages of their own come later.
APART_S = 75.0
# How long customers are served before a case, and for how long they suffer before the question.
CALM_S, SUFFERING_S = 10.0, 12.0
SPEC = f"""{SHOP}\
  database: {{}}
  backup: {{}}
  logs: {{}}
  metrics: {{}}
"""
# By drill: the words that a right answer has.
RIGHT = {
    "app-hang": r"application on .* does not answer",
    "app-kill": r"^app\.service on .* was killed",
    "app-memory": r"memory",
    "dcs-quorum-lost": r"^etcd.* on .* (was killed|does not answer)|^etcd on .*: does not answer",
    "etcd-nospace": r"store of the dcs .* is full",
    "etcd-store": r"^etcd\.service on .* ended|store",
    "leader-crash": r"^PostgreSQL on .* crashed",
    "leader-deaf": r"network failed",
    "leader-freeze": r"was frozen",
    "leader-isolated": r"network failed",
    "leader-mute": r"network failed",
    "leader-power-off": r"went down without warning",
    "machine-cpu": r"processor",
    "machine-disk-full": r"disk .* is full",
    "machine-slow-disk": r"disk .* slow",
    "nginx-config": r"refuses its new configuration",
    "nginx-logs-full": r"disk .* is full|log",
    "nginx-workers-hang": r"nginx|edge",
    "pgbackrest-away": r"backup|storage",
    "postgres-backend-kill": r"session of PostgreSQL .* was killed",
    "postgres-patroni-hang": r"[Pp]atroni .* (hang|does not answer|stands still)",
    "postgres-patroni-kill": r"^patroni\.service on .* was killed",
    "postgres-postmaster-hang": r"PostgreSQL .* (does|did) not answer",
    "postgres-sessions": r"no connection left",
    "postgres-slot": r"slot",
    "router-dead": r"^haproxy\.service on .* was killed",
    "vip-holder-power-off": r"went down without warning",
    "vip-keeper-kill": r"^keepalived\.service on .* was killed",
}


def injected(record: Mapping[str, Any]) -> tuple[str, list[str], datetime]:
    """Return what a drill broke first, on which hosts, and when."""
    fault, begun = record["faults"][0], datetime.fromisoformat(record["begun"])
    return fault["title"], fault["hosts"], begun + timedelta(seconds=fault["from_s"])


def is_right(drill: str, hosts: list[str], first: Mapping[str, Any] | None) -> bool:
    """Say whether the first event is on a host where the drill broke something, and names what it was."""
    return bool(first and first["host"] in hosts and re.search(RIGHT[drill], first["what"]))


def ask(folder: Path, *words: str) -> Any:
    """Return what one of our own commands answers as JSON. Raises CommandError."""
    done = subprocess.run([*HOLDFAST, *words, "-o", "json"], cwd=folder, capture_output=True, text=True, check=False)
    try:
        return json.loads(done.stdout)
    except ValueError as error:
        raise CommandError(f"{' '.join(words)}: {(done.stdout + done.stderr)[-1000:]}") from error


def diagnosed(folder: Path, drill: str) -> tuple[str, str, str]:
    """Run a drill, and return what it broke, what is said of it, and whether that is right."""
    time.sleep(APART_S)
    title, hosts, at = injected(ask(folder, "drill", "run", drill, "--yes"))
    first = ask(folder, "diagnose", "--at", at.isoformat())["first"]
    return title, first["what"] if first else "nothing", "yes" if is_right(drill, hosts, first) else "**no**"


def diagnose_case(lab: Lab, statuses: list[int], name: str, *, is_verbose: bool) -> tuple[str, str, str]:
    """Like `diagnosed`, for a case. ``statuses`` is the list to which the customers append."""
    healthy(lab.folder)
    time.sleep(CALM_S)
    with CASES[name](lab) as answer:
        statuses.clear()
        time.sleep(SUFFERING_S)
        diagnosis = ask(lab.folder, "diagnose")
        cause = diagnosis["cause"] or next(iter(diagnosis["leads"]), {"what": "nothing", "host": ""})
        say(f"  {name}: of the customers' requests, {describe_failures(statuses)}")
        if is_verbose:
            subprocess.run([*HOLDFAST, "diagnose"], cwd=lab.folder, stdout=sys.stderr, check=False)
    is_named = answer.host in ("", cause["host"]) and re.search(answer.pattern, cause["what"])
    return (CASES[name].__doc__ or name).rstrip("."), cause["what"], "yes" if is_named else "**no**"


@contextmanager
def open_lab(kept_folder: Path | None) -> Iterator[Lab]:
    """Yield the lab for the cases. A lab in ``kept_folder`` is created if it is missing, and is never removed."""
    if kept_folder is None:
        with machines_for(diagnosis_lab.SPEC, ALBUM_SOURCE) as folder:
            run([*HOLDFAST, "apply", "--yes"], folder)
            yield Lab(folder)
        return
    if not (kept_folder / "cluster.yaml").exists():
        write_cluster(kept_folder, diagnosis_lab.SPEC, ALBUM_SOURCE)
        run([*HOLDFAST, "lab", "up"], kept_folder)
        run([*HOLDFAST, "apply", "--yes"], kept_folder)
    yield Lab(kept_folder.resolve())


def judge_all(names: Sequence[str], judge: Callable[[str], tuple[str, str, str]]) -> Iterator[tuple[str, str, str]]:
    """Yield the row of each drill or case that could be run."""
    for name in names:
        try:
            row = judge(name)
        except CommandError as error:
            say(f"{name} could not be judged: {error}")
            continue
        say(f"  {name}: {' | '.join(row)}")
        yield row


def main() -> int:
    """Run the cases and drills, print the table, and return 1 when too few are recognised."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--only", nargs="+", choices=[*CASES, *RIGHT], metavar="NAME", help="one of: %(choices)s")
    parser.add_argument("--lab", type=Path, metavar="FOLDER", help="run the cases in this lab, and keep it")
    parser.add_argument("--verbose", action="store_true", help="show the whole diagnosis of each case")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()
    if reason := lab_obstacle():
        sys.exit(reason)
    names = chosen.only or [*CASES, *(() if chosen.lab else RIGHT)]
    rows: list[tuple[str, str, str]] = []
    if cases := [name for name in names if name in CASES]:
        with open_lab(chosen.lab) as lab, lab.customers() as statuses:
            rows += judge_all(cases, partial(diagnose_case, lab, statuses, is_verbose=chosen.verbose))
    if drills := [name for name in names if name in RIGHT]:
        with cluster(3, SPEC) as folder:
            rows += judge_all(drills, partial(diagnosed, folder))
    right = sum(row[2] == "yes" for row in rows)
    score = f"Right in {right} of {len(rows)} {'drills' if drills else 'cases'}."
    sys.stdout.write(f"{score}\n\n{page.table(('what was broken', 'what diagnose said', 'right'), rows)}\n")
    if chosen.page:
        table = page.table(("what was broken", "right"), ((broken, verdict) for broken, _, verdict in rows))
        page.write(TITLE, f"{METHOD}\n{score}\n\n{table}")
    return int(right < RIGHT_AT_LEAST * len(names))


if __name__ == "__main__":
    sys.exit(main())
