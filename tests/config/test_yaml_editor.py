"""Whatever writes or rewrites a cluster file keeps the user's values."""

import json
import random
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from holdfast.config import yamltext
from holdfast.features.init.compose.steps import format_layers
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from tests.support.cluster_files import build_spec
from tests.support.effort import tries

HEAD = """name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app:
    source: web
    command: serve
    environment:
"""
SPELLINGS = (
    *("8e4512", "+4930123456", "0000-00-00", "2027-01-09T10:00:00Z", "010", "0o17", "0x1F", "0b1", "1_000", "1.10"),
    *("-0", "+.5", "1.", "1E3", ".NaN", "-.inf", "12:30", "0", "False", "TRUE", "no", "=", "<<", "'1'", '"null"'),
    "9" * 5000,
)
PIECES = (*"018eE+-._xo:a  #,?~=%@*[}'\"\\\n\n\té😀\xa0", "null", "True", "0000-00-00", "word " * 30)


def for_survivor(text: str) -> str:
    return rewrite_for_survivor(text, build_spec(text), "a", 2)


def for_lab(text: str) -> str:
    return rewrite_for_lab(text, Path("/shop/cluster.yaml"), IPv4Network("10.77.0.0/24")).text


each_rewrite = pytest.mark.parametrize("rewrite", [for_survivor, for_lab])


def read_environment(text: str) -> dict[str, tuple[str, bool]] | None:
    """Return each variable as it is written, and whether it counts as a text; None for invalid YAML."""
    root, errors = yamltext.read(text, "cluster.yaml")
    if errors:
        return None
    entries = root.value["layers"].node.value["app"].node.value["environment"].node.value
    return {name: (entry.node.written, isinstance(entry.node.value, str)) for name, entry in entries.items()}


def random_text(chance: random.Random) -> str:
    return "".join(chance.choices(PIECES, k=chance.randint(1, 6)))


def random_scalar(chance: random.Random) -> str:
    """Return a valid value of a variable, in one of YAML's styles."""
    while True:
        text = random_text(chance)
        indented = text.replace("\n", "\n        ")
        block = f"{chance.choice('|>')}{chance.choice(['', '-', '+', '2'])}\n        {indented}"
        scalar = chance.choice([indented, indented, "'" + indented.replace("'", "''") + "'", json.dumps(text), block])
        root, errors = yamltext.read(f"      A: {scalar}\n", "")
        if not errors and "@@" not in text and isinstance(root.value["A"].node.value, str | int | float):
            return scalar


@each_rewrite
def test_a_scalar_keeps_its_spelling(rewrite) -> None:
    lines = [f"V{number}: {spelling}\n" for number, spelling in enumerate(SPELLINGS)]
    lines += ["NULL: a\n", "TRUE: b\n", "True: c\n", "FIRST: &id 8e4512\n", "SECOND: *id\n"]
    rewritten = rewrite(HEAD + "".join(f"      {line}" for line in lines))
    assert [line for line in lines if line not in rewritten] == []


@pytest.mark.slow
@each_rewrite
def test_any_scalar_keeps_its_value(rewrite) -> None:
    chance = random.Random(1)
    for _ in range(tries(10)):
        text = HEAD + "".join(f"      V{number}: {random_scalar(chance)}\n" for number in range(40))
        assert len(read_environment(text)) == 40
        assert read_environment(rewrite(text)) == read_environment(text)


@each_rewrite
@pytest.mark.parametrize("spelling", ["false", "False"])
def test_a_layer_that_is_switched_off_stays_so(rewrite, spelling: str) -> None:
    assert f"backup: {spelling}\n" in rewrite(f"{HEAD}      A: b\n  backup: {spelling}\n")


@pytest.mark.slow
def test_init_writes_any_text_so_that_it_is_read_again() -> None:
    chance = random.Random(1)
    for text in (*SPELLINGS, "null", "", "?a", "a \xa0", *(random_text(chance) for _ in range(tries(200)))):
        options = {"environment": {"A": text}, "command": [text]}
        root, errors = yamltext.read(f"layers:{format_layers({'app': options})}\n", "cluster.yaml")
        assert not errors
        assert yamltext.to_plain_data(root) == {"layers": {"app": options}}
