"""How long the owner waits for an answer, from the command and from the console, as a cluster and its logs grow."""

import argparse
import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from benchmarks import page
from benchmarks.idle import TILL, spec
from benchmarks.plan import HOLDFAST, CommandError, healthy, machines_for, publish, run, say, timed
from holdfast.host.waiting import holds_within

TITLE = "How long an answer takes"
METHOD = """\
`python -m benchmarks.answers`: the lab of `benchmarks.idle`, in seconds; medians of three. The requests are imitated
lines in one host's access log, a hundredth of them with a traceback."""
RUNS, REQUESTS, STORED_WITHIN_S = 3, 10_000, 300
COMMANDS = ("check", "plan", "status", "diagnose", "alert list", "backup list", "logs timeout", "logs --level error")
CONSOLE_PARTS = {
    "first screen": "overview",
    "charts": "charts?application=app",
    "paths": "paths?application=app",
    "statements and jobs": "background?application=app",
    "errors": "logs?level=errors",
    "search": "logs?words=timeout",
}
WRITE_REQUESTS = """
import json, sys, time
with open("/var/log/nginx/access.log", "a", buffering=1) as log:
    for number in range(int(sys.argv[1])):
        request = dict(
            at=f"{time.time():.3f}", client=f"192.0.2.{number % 250}", method="GET", status="200", bytes="900",
            uri=f"/{'abcdefghij'[number % 10]}/{number}", seconds=f"0.{number % 90:03}", host="shop.example.org",
            server="a", server_status="200", agent="Firefox", application="app", mode="", anonymous="1", loop="",
        )
        print(json.dumps(request, separators=(",", ":")), file=log)
        if number % 100 == 0:
            print("Traceback (most recent call last):", *['  File "shop.py"'] * 20, "OSError: timeout", sep="\\n")
"""
Fetch = Callable[[str], bytes]
# Seconds, by what was asked.
Times = dict[str, float]


@contextmanager
def console(folder: Path) -> Iterator[Fetch]:
    """Log in through the tunnel, and yield a function that asks the console's API."""
    with subprocess.Popen([*HOLDFAST, "show", "console"], cwd=folder, stderr=subprocess.PIPE, text=True) as tunnel:
        try:
            assert tunnel.stderr
            told = tunnel.stderr.readline() + tunnel.stderr.readline()
            if not (login := re.search(r"user (\S+), password (\S+).*(http://\S+)", told, re.DOTALL)):
                raise CommandError("the console did not open")
            user, password, url = login.groups()
            browser = build_opener(ProxyHandler({}))
            with browser.open(f"{url}login", urlencode({"user": user, "password": password}).encode()) as answer:
                browser.addheaders.append(("Authorization", f"Bearer {json.load(answer)['token']}"))
            yield lambda path: browser.open(f"{url}api/{path}").read()
        finally:
            tunnel.terminate()


def add_requests(folder: Path, count: int) -> None:
    """Add requests to the logs, and wait until the console counts them. Raises CommandError."""

    def count_stored() -> int:
        return sum(int(row["requests"]) for row in json.loads(fetch(CONSOLE_PARTS["paths"]))["slow"])

    writer = (
        "systemd-run",
        "--wait",
        "--unit=app-requests",
        "--description=requests",
        "python3",
        "-c",
        WRITE_REQUESTS,
    )
    with console(folder) as fetch:
        # The console lists eight of the ten paths.
        expected = count_stored() + count * 0.79
        run([*HOLDFAST, "lab", "shell", "a", "--", *writer, str(count)], folder)
        if not holds_within(lambda: count_stored() >= expected, STORED_WITHIN_S, 2):
            raise CommandError("the log servers have not received the requests")
    # The log servers merge what they have just received.
    time.sleep(10)


def time_answers(folder: Path) -> Times:
    """Time each command and each part of the console."""

    def command(words: str) -> None:
        run([*HOLDFAST, *words.split()], folder)

    def console_part(path: str) -> None:
        fetch(path)

    healthy(folder)
    found = [timed(f"`{words}`", partial(command, words), RUNS) for words in COMMANDS]
    with console(folder) as fetch:
        found += [
            timed(f"console: {name}", partial(console_part, path), RUNS) for name, path in CONSOLE_PARTS.items()
        ]
    return {each.what: each.median_s for each in found}


def grow(folder: Path) -> str:
    """Time the answers of a running cluster with two applications, grow it, and return the section of the page."""
    add_requests(folder, REQUESTS)
    columns = {f"2 applications, {REQUESTS:,} requests": time_answers(folder)}
    say("ten applications, and ten times the requests")
    (folder / "cluster.yaml").write_text(spec(3, 10))
    run([*HOLDFAST, "apply", "--yes"], folder)
    add_requests(folder, 9 * REQUESTS)
    columns[f"10 applications, {10 * REQUESTS:,} requests"] = time_answers(folder)
    small, large = columns.values()
    rows = ((what, f"{small[what]:.2g}", f"{large[what]:.2g}") for what in small)
    return f"{METHOD}\n\n{page.table(('', *columns), rows)}"


def measure() -> str:
    """Return the section of the page."""
    with machines_for(spec(3, 2), TILL) as folder:
        run([*HOLDFAST, "apply", "--yes"], folder)
        run([*HOLDFAST, "backup", "run", "--yes"], folder)
        return grow(folder)


def main() -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    publish(TITLE, measure, to_page=parser.parse_args().page)


if __name__ == "__main__":
    main()
