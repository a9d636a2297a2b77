"""What pytest's JUnit files say of one or more runs: a line that counts them together."""

import sys
import time
import xml.etree.ElementTree as ElementTree
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

# pytest's own code for a run without any test.
NONE_RAN = 5
# Element of a test that did not pass → how pytest counts it.
OUTCOMES = {"failure": "failed", "error": "error", "skipped": "skipped"}
USAGE = "usage: results.py total FILE..."


@dataclass(frozen=True, slots=True)
class Result:
    """How one test ended, and the first line of why when it did not pass."""

    file: str
    name: str
    outcome: str
    why: str

    @property
    def failed(self) -> bool:
        """Whether it neither passed nor was skipped."""
        return self.outcome in ("failed", "error")


def results_of(text: str) -> list[Result]:
    """Read a JUnit file as pytest writes it."""
    return [result_of(case) for case in ElementTree.fromstring(text).iter("testcase")]


def result_of(case: ElementTree.Element) -> Result:
    """Read one test."""
    outcomes = [(OUTCOMES[each.tag], each.get("message", "")) for each in case if each.tag in OUTCOMES]
    outcome, why = outcomes[0] if outcomes else ("passed", "")
    file = case.get("classname", "").rpartition(".")[2]
    return Result(file, case.get("name", ""), outcome, why.partition("\n")[0])


def failures(texts: list[str]) -> list[str]:
    """Return a line for each test that failed, as pytest's own summary does."""
    results = [result for text in texts for result in results_of(text)]
    return [f"{each.outcome.upper()} {each.file}::{each.name} - {each.why}" for each in results if each.failed]


def total(texts: list[str], took_s: float) -> str:
    """Return the last line of pytest as if all runs had been one."""
    count = Counter(result.outcome for text in texts for result in results_of(text))
    counts = [f"{count[each]} {each}" for each in ("failed", "passed", "skipped", "error") if count[each]]
    clock = time.strftime("%H:%M:%S", time.gmtime(took_s))
    return f" {', '.join(counts) or 'no tests ran'} in {took_s:.2f}s ({clock}) ".center(80, "=")


def length_s(text: str) -> float:
    """Return how long a run took (s)."""
    return sum(float(suite.get("time", "0")) for suite in ElementTree.fromstring(text).iter("testsuite"))


def main(arguments: list[str]) -> int:
    """Print what is asked for."""
    match arguments:
        case ["total", *files] if files:
            texts = [Path(file).read_text() for file in files]
            print("\n".join([*failures(texts), total(texts, sum(map(length_s, texts)))]))
            return 0 if any(map(results_of, texts)) else NONE_RAN
    print(USAGE, file=sys.stderr)
    return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
