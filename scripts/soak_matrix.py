"""Adds to the record of soak tests, and writes its page. See CONTRIBUTING.md for a run by hand."""

import json
import re
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import chain, pairwise, product
from pathlib import Path

from ruamel.yaml import YAML

from holdfast.design.planning.first_file import spec_of
from holdfast.model.grouping import group_by_key
from scripts.soak.cluster_file import without_added_hosts
from scripts.soak.features import Features, Pair, feature_pairs, features_of
from scripts.soak.plan import Kind, unsupported_reason
from scripts.soak.record import MATRIX_PAGE, RECORD_FILE, Record, SoakRun, read_record
from tests.support.lab.soak_files import FILES, IMPOSSIBLE
from tests.support.project import ROOT

TEMPLATE = """\
# What has run together

<!-- Written by scripts/soak_matrix.py from scripts/soak/record.toml: `make docs` after a change. -->

The [soak tests](how-to/soak.md) that Holdfast has had in the lab.

A number is the last [run](#runs) that had a pair. `·` means that none had it. Empty cells do not count.
A run that failed counts for the steps that it had passed, and for no features.

## Pairs of features

{features}

A *program* is an application with a `command`. A *provider's address* is a floating address that `announce` moves;
the lab imitates Hetzner Cloud for it. Hosts are counted at the first site. These pairs are left out:

{impossible}

## Pairs of steps

The step of the column came right after that of the row.

{steps}

## Runs

{runs}

## Bugs found

{bugs}

## Cluster files

Seeds take these files in turn.

{files}
"""


def reported_run(file: Path, output: str, commit: str) -> SoakRun:
    """Return the run that the lab soak test reported on stdout and stderr. Raises ValueError unless it ended."""
    seeds = re.findall(r"^seed (\d+)$", output, re.MULTILINE)
    kinds = re.findall(rf"^ *\d+  ({'|'.join(Kind)})\b.* are there", output, re.MULTILINE)
    failed = "".join(re.findall(rf"\bstep \d+  ({'|'.join(Kind)})\b", output)[:1])
    if len(seeds) != 1 or not (failed or f"seed {seeds[0]} has passed" in output):
        raise ValueError("this is not the output of one soak test that has passed, or failed at a step")
    spec = spec_of(json.dumps(without_added_hosts(YAML(typ="safe", pure=True).load(file))))
    date = f"{datetime.now(UTC):%Y-%m-%d}"
    return SoakRun(int(seeds[0]), commit, date, names(features_of(spec)), tuple(kinds), failed)


def as_toml(run: SoakRun) -> str:
    return "\n[[runs]]\n" + "".join(
        f"{key} = {json.dumps(each)}\n" for key, each in asdict(run).items() if each != ""
    )


def record_run(file: Path, output: str, commit: str) -> None:
    """Add a run to the record and the page. Both are written in place: new files would belong to root."""
    assert RECORD_FILE.is_relative_to(ROOT), f"{RECORD_FILE} belongs to another Holdfast than these tests"
    with RECORD_FILE.open("a") as record:
        record.write(as_toml(reported_run(file, output, commit)))
    (ROOT / MATRIX_PAGE).write_text(page(read_record()))


def names(features: Features) -> tuple[str, ...]:
    return tuple(chain.from_iterable(features.values()))


def all_features() -> Features:
    """Return those of all files, by factor."""
    found = group_by_key(item for each in FILES for item in features_of(each.spec).items())
    return {factor: sorted(set(chain.from_iterable(each))) for factor, each in found.items()}


def possible_steps() -> set[Pair]:
    """Return the steps that can follow each other on one of the files."""
    kinds = [[kind for kind in Kind if not unsupported_reason(kind, spec)] for spec in (each.spec for each in FILES)]
    pairs: set[Pair] = {pair for each in kinds for pair in product(each, each)}
    return pairs - {(each, each) for each in (Kind.ADD_HOST, Kind.REMOVE_HOST)}


def page(record: Record) -> str:
    runs, features = list(enumerate(record.runs, 1)), all_features()
    passed = [(number, run.features) for number, run in runs if not run.failed]
    together = {pair: number for number, own in passed for pair in product(own, own)}
    in_a_row = {pair: number for number, run in runs for pair in pairwise(run.steps)}
    return TEMPLATE.format(
        features=matrix(names(features), feature_pairs(features) - IMPOSSIBLE.keys(), together),
        impossible="\n".join(f"- {one} with {other}: {why}." for (one, other), why in IMPOSSIBLE.items()),
        steps=matrix(list(Kind), possible_steps(), in_a_row),
        runs=table(
            ("run", "seed", "commit", "date", "steps passed", "failed at", "features"),
            (
                (number, run.seed, run.commit, run.date, len(run.steps), run.failed, ", ".join(run.features))
                for number, run in runs
            ),
        ),
        bugs=table(("seed", "bug", "fixed by"), ((bug.seed, bug.what, bug.fix or "not yet") for bug in record.bugs)),
        files=table(("seed", "features"), enumerate((", ".join(names(features_of(each.spec))) for each in FILES), 1)),
    )


def matrix(order: Sequence[str], possible: Collection[Pair], last_run: Mapping[Pair, int]) -> str:
    rows, columns = (sorted(set(each), key=order.index) for each in zip(*possible, strict=True))
    cells = {pair: last_run.get(pair, "·") for pair in possible}
    lines = ((row, *(cells.get((row, column), "") for column in columns)) for row in rows)
    return f"{len(last_run.keys() & possible)} of {len(possible)} pairs have run.\n\n{table(('', *columns), lines)}"


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    first, *rest = ("| " + " | ".join(str(each).replace("|", "\\|") for each in row) + " |" for row in (head, *rows))
    return "\n".join((first, "|---" * len(head) + "|", *rest)) if rest else "None yet."


if __name__ == "__main__":
    record_run(Path(sys.argv[1]), sys.stdin.read(), sys.argv[2])
