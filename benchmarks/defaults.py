"""What the safe defaults cost: each one against the line in the cluster file that gives it up.

One cluster starts with all those lines. They are removed one after the other, as in an update, and the same requests
are measured before and after each apply. One visitor sends one request after the other.
"""

import argparse
import json
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from benchmarks import page
from benchmarks.plan import HOLDFAST, PACKAGES, healthy, machines_for, publish, run, say
from benchmarks.price import Visitor, inside
from benchmarks.usage import Meter

TITLE = "What the safe defaults cost"
VIP = "10.78.8.100"
# This file has the old line of every case. No line has another meaning, so each can be removed.
SPEC = f"""\
name: defaults
hosts: {{a: 10.78.8.11, b: 10.78.8.12, c: 10.78.8.13}}
layers:
  edge:
    vip: {VIP}
    app_tls: false
  app: {{source: shop, command: python3 -m shop, packages: [PACKAGES], files: [uploads]}}
  uploads:
    kind: files
    locking: false
  database: {{}}
  cache: {{}}
  backup: false
promises:
  rto: 30s
  durability: availability
"""
IDLE_S, WARM_S, BUSY_S = 10, 1, 8
# About 16 MB of WAL, which is one file for the archive.
BULK_WRITE = """
set -a; . /etc/holdfast/app.env
exec python3 - <<'END'
import os, psycopg
with psycopg.connect(os.environ["DATABASE_URL"]) as session:
    session.execute("DROP TABLE IF EXISTS bulk")
    session.execute("CREATE TABLE bulk AS SELECT repeat(md5(n::text), 8) FROM generate_series(1, 50000) AS n")
END
"""
# The first run, which is not measured, writes the files.
READ_FILES = """
cd /var/lib/app/uploads
[ -e 500 ] || for n in $(seq 500); do head -c 20000 /dev/urandom > "$n"; done
cat ./* > /dev/null
"""


class Client:
    """A user of the cluster in a folder. Each method is one kind of request, and raises CommandError."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._visitor = folder, Visitor(VIP, VIP)

    def close(self) -> None:
        """Close the visitor's connection."""
        self._visitor.connection.close()

    def page(self) -> None:
        """A page."""
        self._visitor.ask("/cart")

    def order(self) -> None:
        """An order."""
        body = json.dumps({"items": [{"product_id": 1 + secrets.randbelow(10), "quantity": 1}]}).encode()
        self._visitor.ask("/api/orders", body, 201, Idempotency_Key=secrets.token_hex(8))

    def bulk_write(self) -> None:
        """A program that writes 50,000 rows."""
        inside(self._folder, "a", BULK_WRITE)

    def read_files(self) -> None:
        """A program that reads 500 shared files of 20 kB."""
        inside(self._folder, "a", READ_FILES)


Request = Callable[[Client], None]


@dataclass(frozen=True, slots=True)
class Case:
    """A default, the line of `SPEC` that gives it up, and the requests that it may slow down.

    ``settle``: a command of Holdfast that completes work which happens only once, such as the first backup.
    """

    title: str
    old_line: str
    requests: tuple[Request, ...]
    settle: tuple[str, ...] = ()


CASES = (
    Case("TLS from the edge to the application", "    app_tls: false\n", (Client.page, Client.order)),
    Case("`durability: protection`", "  durability: availability\n", (Client.order,)),
    Case("file locks", "    locking: false\n", (Client.read_files,)),
    Case("backups", "  backup: false\n", (Client.order, Client.bulk_write), ("backup", "run", "--yes")),
)


@dataclass(frozen=True, slots=True)
class Cost:
    """The median time of one request, and its processor time on all servers, less what they use at rest."""

    time_ms: float
    cpu_ms: float


def repeat(client: Client, request: Request, for_s: float) -> list[float]:
    """Send one request after the other; return how long each took (ms)."""
    times_ms, until_s = [], time.monotonic() + for_s
    while (begun_s := time.monotonic()) < until_s:
        request(client)
        times_ms.append(1000 * (time.monotonic() - begun_s))
    return times_ms


def cost_of(folder: Path, request: Request, idle_cores: float) -> Cost:
    """Measure one kind of request."""
    client = Client(folder)
    repeat(client, request, WARM_S)
    meter = Meter(folder)
    times_ms = repeat(client, request, BUSY_S)
    busy_cores = sum(meter.cores().values()) - idle_cores
    client.close()
    return Cost(median(times_ms), 1000 * busy_cores * meter.elapsed_s / len(times_ms))


def apply(folder: Path, text: str, settle: Sequence[str] = ()) -> float:
    """Bring the cluster to a cluster file; return the processors that its servers then keep busy at rest."""
    (folder / "cluster.yaml").write_text(text)
    run([*HOLDFAST, "apply", "--yes"], folder)
    healthy(folder)
    if settle:
        run([*HOLDFAST, *settle], folder)
    meter = Meter(folder)
    time.sleep(IDLE_S)
    return sum(meter.cores().values())


def compare(old: float, new: float) -> tuple[str, str, str]:
    """Return the cells of one figure: without the default, with it, and their ratio."""
    if old <= 0:
        # The request costs less than the load at rest varies.
        return "too small", f"{float(f'{new:.3g}'):g}", ""
    return f"{float(f'{old:.3g}'):g}", f"{float(f'{new:.3g}'):g}", f"{new / old:.2f}"


def measure(folder: Path, text: str) -> Iterator[tuple[str, ...]]:
    """Yield the rows of the table. ``text`` is the cluster file with all old lines."""
    idle_cores = apply(folder, text)
    for case in CASES:
        say(case.title)
        old_idle_cores, old_costs = idle_cores, [cost_of(folder, request, idle_cores) for request in case.requests]
        text = text.replace(case.old_line, "")
        idle_cores = apply(folder, text, case.settle)
        for request, old in zip(case.requests, old_costs, strict=True):
            new = cost_of(folder, request, idle_cores)
            name = (request.__doc__ or "").replace("A", "a", 1).removesuffix(".")
            yield case.title, name, *compare(old.time_ms, new.time_ms), *compare(old.cpu_ms, new.cpu_ms)
        yield case.title, "a second at rest", "", "", "", *compare(1000 * old_idle_cores, 1000 * idle_cores)


def section() -> str:
    """Make a lab, and return the section of the page."""
    say("a lab of three machines, and the cluster on it (some minutes)")
    # The machines get the packages of the last cluster file, so that no apply has to install any.
    defaults = SPEC
    for case in CASES:
        defaults = defaults.replace(case.old_line, "")
    rows = []
    with machines_for(defaults) as folder:
        for row in measure(folder, SPEC.replace("PACKAGES", PACKAGES)):
            say(f"  {' | '.join(row)}")
            rows.append(row)
    head = ("default", "what", "time without (ms)", "with", "ratio", "processor time without (ms)", "with", "ratio")
    return (
        "`python -m benchmarks.defaults`: the sample shop on three servers, before and after each default.\n"
        "One visitor sends one request after the other. Times are medians. The processor time of a request is that\n"
        "of all servers, less what they use at rest.\n\n"
        f"{page.table(head, rows)}"
    )


def main() -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    publish(TITLE, section, to_page=parser.parse_args().page)


if __name__ == "__main__":
    main()
