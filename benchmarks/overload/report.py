"""The section of docs/measured.md, and the results that a kept lab collects for it."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from pathlib import Path

from benchmarks import page
from benchmarks.overload.contenders import CONTENDERS
from benchmarks.overload.results import Figure, Result

TITLE = "More visitors than a site can serve"
METHOD = """\
`python -m benchmarks.overload`: three lab machines. Visitors arrive at a fixed rate over kept connections, and leave
after 10 s. WordPress is limited by the processors, which it shares with them; Django by nine workers; Node by twelve
connections to a slow database. None retries. The contenders take turns before the same instances: for *2.0*, the
nginx and HAProxy settings that it generates replace the current ones, and all else stays. *By-hand* is HAProxy alone,
without TLS to the instances, and told their workers, session cookies and slow paths.

*Served*: within 3 s, from the fifth second on, as a share of 2.0's capacity. *Slower by*: the buyers' 95th percentile
over their usual median. The slow page (8 s) and the crawler (three times the capacity, from 1,000 addresses) come on
top of half the capacity. *Moved*: an instance left the pool, or a leader or the address was given up. Bold figures
miss their targets; a dash was not measured."""


class Results:
    """The latest result of each measurement in a lab. They are kept in its folder, so that runs add up."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "results.json"
        stored = json.loads(self._file.read_text()) if self._file.exists() else []
        self.all = [
            Result(**entry | {"figures": tuple(Figure(**figure) for figure in entry["figures"])}) for entry in stored
        ]

    def add(self, result: Result) -> None:
        """Print a result, and keep it in the place of an earlier one."""
        print(result.describe(), flush=True)
        latest = {(each.title, each.application, each.contender): each for each in (*self.all, result)}
        self.all = list(latest.values())
        self._file.write_text(json.dumps([asdict(each) for each in self.all], indent=1))


def _format_cell(figures: Iterable[Figure]) -> str:
    phrases = ((f"{figure.name} {figure.value}", figure.is_met) for figure in figures)
    return "; ".join(phrase if is_met else f"**{phrase}**" for phrase, is_met in phrases)


def format_section(results: Sequence[Result]) -> str:
    """Return the method, and a table with a column for each contender."""
    cells: dict[tuple[str, str], dict[str, str]] = {}
    for result in results:
        cells.setdefault((result.title, result.application), {})[result.contender] = _format_cell(result.figures)
    titles = list(dict.fromkeys(title for title, _ in cells))
    rows = [
        (*key, *(cells[key].get(contender, "–") for contender in CONTENDERS))
        for key in sorted(cells, key=lambda key: titles.index(key[0]))
    ]
    return f"{METHOD}\n\n{page.table(('what', 'application', *CONTENDERS), rows)}"
