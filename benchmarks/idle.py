"""A cluster with every layer, at rest: its processor time, and how long commands take. Beside an older Holdfast.

One run makes three labs, one after the other: the older version on three hosts, this one on three, and on nine.
"""

import argparse
import os
import secrets
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from benchmarks import page
from benchmarks.plan import (
    HOLDFAST,
    PACKAGES,
    ROOT,
    healthy,
    machines_for,
    plan,
    publish,
    run,
    say,
    timed,
)
from benchmarks.usage import Meter

TITLE = "At rest, and how long commands take"
METHOD = """\
`python -m benchmarks.idle`: three lab machines with two applications, both databases, a cache, uploads, backups, logs
and metrics."""
# The last commit before the scripts on servers became one program.
REFERENCE = "0c4f417f"
TILL = ROOT / "tests/data/till"
# The window holds a whole period of every frequent timer.
SETTLE_S, IDLE_S = 45, 60
LARGE_FILES, LARGE_FILE_BYTES = 3000, 105_000
SHOWN_UNITS = 12
LAYERS = """\
layers:
  edge: {vip: 10.78.5.100}
  app: {domains: [shop.example.org], source: shop, command: python3 -m shop, packages: [PACKAGES], database: database}
  database: {hosts: [a, b, c]}
  maria: {kind: database, engine: galera, mutual_trust: true, hosts: [a, b, c]}
  cache: {hosts: [a, b, c]}
  uploads: {kind: files, hosts: [a, b, c]}
  backup: {}
  logs: {}
  metrics: {}
"""
APPLICATION = """\
  NAME: {kind: app, domains: [NAME.example.org], source: till, command: python3 till.py, packages: [python3-pymysql],
    database: maria, cache: none, files: [uploads], environment: {UPLOADS: /var/lib/app-NAME/uploads}}
"""


@dataclass(frozen=True, slots=True)
class Figures:
    """Of one version on three hosts. ``cores``: by unit, at rest. ``commands_s``: medians, by command."""

    cores: dict[str, float]
    commands_s: dict[str, float]


def spec(hosts: int, applications: int) -> str:
    """Return a cluster file with every layer. Edge and applications are on all hosts, the data on three."""
    names = "abcdefghi"[:hosts]
    addresses = ", ".join(f"{name}: 10.78.5.{11 + number}" for number, name in enumerate(names))
    further = "".join(APPLICATION.replace("NAME", f"till{number}") for number in range(1, applications))
    layers = LAYERS.replace("PACKAGES", PACKAGES)
    return f"name: idle\nhosts: {{{addresses}}}\n{layers}{further}"


@contextmanager
def version(commit: str) -> Iterator[tuple[str, ...]]:
    """Yield the command line of Holdfast as it was at a commit, compiled as an installed one is."""
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as name:
        run(["git", "archive", f"--output={name}/src.tar", commit, "src", "docs"], ROOT)
        run(["tar", "-xf", "src.tar"], Path(name))
        run([sys.executable, "-m", "compileall", "-q", "src"], Path(name))
        yield ("env", f"PYTHONPATH={name}/src", *HOLDFAST)


def at_rest(folder: Path, holdfast: Sequence[str]) -> dict[str, float]:
    """Apply the cluster file, and return the processors that each unit then keeps busy without a visitor."""
    run([*holdfast, "apply", "--yes"], folder)
    healthy(folder, holdfast)
    # Else a timer makes the first one, perhaps while the cluster should be at rest.
    run([*holdfast, "backup", "run", "--yes"], folder)
    time.sleep(SETTLE_S)
    meter = Meter(folder)
    time.sleep(IDLE_S)
    cores = meter.cores()
    healthy(folder, holdfast)
    say(f"  at rest: {sum(cores.values()):.3f} cores; {', '.join(f'{k} {v:.3f}' for k, v in cores.items())}")
    return cores


def commands(folder: Path, holdfast: Sequence[str]) -> dict[str, float]:
    """Return how long the everyday commands take (s)."""

    def status() -> None:
        run([*holdfast, "status"], folder)

    def release() -> None:
        with (folder / "shop/shop/pages.py").open("a") as source:
            source.write(f"# {secrets.token_hex()}\n")
        # The older version has no `--app`; both accept this spelling.
        run([*holdfast, "release", "--app", "app", "--yes"], folder)

    found = [timed("`status`", status, 5), timed("`plan`", lambda: plan(folder, holdfast), 5)]
    found.append(timed("`release` of a changed line", release, 5))
    for number in range(LARGE_FILES):
        file = folder / f"shop/large/{number % 30}/{number}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(os.urandom(LARGE_FILE_BYTES))
    found.append(timed("the same in a site of 300 MiB, one run", release, 1))
    return {each.what: each.median_s for each in found}


def measure(reference: str) -> str:
    """Return the section of the page."""
    say(f"{reference}, on three hosts")
    with version(reference) as older, machines_for(spec(3, 2), TILL) as folder:
        before = Figures(at_rest(folder, older), commands(folder, older))
    with version("HEAD") as newer:
        say("HEAD, on three hosts")
        with machines_for(spec(3, 2), TILL) as folder:
            now = Figures(at_rest(folder, newer), commands(folder, newer))
            (folder / "cluster.yaml").write_text(spec(3, 12))
            twelve = sum(at_rest(folder, newer).values())
        say("HEAD, on nine hosts")
        with machines_for(spec(9, 2), TILL) as folder:
            nine = sum(at_rest(folder, newer).values())
    say(comparison(reference, before, now))
    return report(now, twelve, nine)


def comparison(reference: str, before: Figures, now: Figures) -> str:
    """Return a table of both versions, for the terminal."""
    pairs = [("at rest (cores, all hosts together)", sum(before.cores.values()), sum(now.cores.values()))]
    pairs += [(f"{what} (s)", before.commands_s[what], took_s) for what, took_s in now.commands_s.items()]
    pairs += [
        (f"{unit} (cores)", before.cores.get(unit, 0), now.cores[unit]) for unit in list(now.cores)[:SHOWN_UNITS]
    ]
    rows = [(what, f"{old:.3g}", f"{new:.3g}", f"{new / old:.2f}" if old else "") for what, old, new in pairs]
    return page.table(("", reference, "HEAD", "ratio"), rows)


def report(now: Figures, twelve: float, nine: float) -> str:
    """Return the section of the page. ``twelve``, ``nine``: cores at rest with so many applications, and hosts."""
    figures = {
        "cores at rest, all hosts together": sum(now.cores.values()),
        "with twelve applications": twelve,
        "with nine hosts, the data on three": nine,
        # `benchmarks.answers` publishes the times of `status` and `plan`.
        **{f"{what} (s)": took_s for what, took_s in now.commands_s.items() if what not in ("`status`", "`plan`")},
    }
    return f"{METHOD}\n\n{page.table(('what', 'figure'), ((what, f'{each:.3g}') for what, each in figures.items()))}"


def main() -> None:
    """Measure the committed code, and print the tables."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--against", default=REFERENCE, metavar="COMMIT")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()
    publish(TITLE, lambda: measure(chosen.against), to_page=chosen.page)


if __name__ == "__main__":
    main()
