"""What every design has agreed to: it binds, names its values, keeps secrets private, and repeats."""

import json
import os
import random
import subprocess
import sys
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from holdfast.config.load import load
from holdfast.core.contract.parts import (
    GENERATION,
    OWN_NAMES,
    Archive,
    Effect,
    File,
    Link,
    Secret,
    Unit,
    key_of,
    values_in,
)
from holdfast.core.design.design import find_engine_problems, make_design
from tests.support.cluster_files import SOURCE_DIGEST, build_design
from tests.support.effort import tries
from tests.support.layouts import DATA_ONLY, LARGE, LAYOUTS, OF_THE_SYSTEM, design, members


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_every_layout_binds(layout: str) -> None:
    made = design(layout)
    assert not find_engine_problems(made.spec)
    assert {host.name for host in made.spec.hosts} == {member.host for member in made.members}
    assert all(made.parts[member] for member in made.members), "a member without parts is nothing"


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_every_value_is_declared(layout: str) -> None:
    made = design(layout)
    known = {"pki/ca.crt", OWN_NAMES, GENERATION} | {secret.name for secret in made.secrets()}
    known |= {f"{each.name}.{kind}" for each in made.certificates() for kind in ("crt", "key")}
    known |= {f"{each.authority}.crt" for each in made.certificates()}
    named = {
        name for _, parts in members(layout) for p in parts if isinstance(p, File) for name in values_in(p.content)
    }
    assert named <= known
    assert {secret.name for secret in made.secrets()} <= named, "a secret that no file uses is dead"


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_every_touched_unit_is_one_of_the_member(layout: str) -> None:
    strangers = {
        f"{member.name}: {part.path} touches {part.unit}"
        for member, parts in members(layout)
        for part in parts
        if isinstance(part, File | Link) and part.unit
        if part.unit not in {each.name for each in parts if isinstance(each, Unit)} | OF_THE_SYSTEM
    }
    assert not strangers


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_a_change_of_a_file_names_its_effect_and_unit_together(layout: str) -> None:
    odd = {
        part.path
        for _, parts in members(layout)
        for part in parts
        if isinstance(part, File | Link) and bool(part.unit) != (part.effect is not Effect.NONE)
    }
    assert not odd, "an effect without a unit does nothing, a unit without an effect is not touched"


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_parts_have_names_of_their_own(layout: str) -> None:
    for member, parts in members(layout):
        keys = [key_of(part) for part in parts]
        assert sorted(keys) == sorted(set(keys)), member.name


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_keys_and_passwords_are_for_their_owner_only(layout: str) -> None:
    secrets = {secret.name for secret in design(layout).secrets()}
    open_files = {
        f"{member.name}: {part.path} {part.mode:04o}"
        for member, parts in members(layout)
        for part in parts
        if isinstance(part, File) and part.mode & 0o007
        if any(name in secrets or name.endswith(".key") for name in values_in(part.content))
    }
    assert not open_files, "a file with a secret must not be readable by everybody"


def shuffled(data: Any, dice: random.Random) -> Any:
    """The same document with its keys in another order."""
    if isinstance(data, dict):
        keys = dice.sample(list(data), len(data))
        return {key: shuffled(data[key], dice) for key in keys}
    return data


def test_the_order_of_keys_does_not_matter() -> None:
    yaml = YAML(typ="safe", pure=True)
    for layout, text in LAYOUTS.items():
        for seed in range(tries(10)):
            out = StringIO()
            yaml.dump(shuffled(yaml.load(text), random.Random(seed)), out)
            assert build_design(out.getvalue()).digest == design(layout).digest, f"{layout}, seed {seed}"


DIGEST_PROGRAM = """
import sys
from holdfast.core.design.design import make_design
from holdfast.config.parse import parse
print(make_design(parse(sys.stdin.read(), "cluster.yaml", lambda *_: "0" * 64)).digest)
"""


@pytest.mark.parametrize("seed", ["1", *(pytest.param(each, marks=pytest.mark.slow) for each in ("0", "12345"))])
def test_hash_seeds_do_not_matter(seed: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", DIGEST_PROGRAM],
        input=LARGE,
        env={**os.environ, "PYTHONHASHSEED": seed},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.strip() == design("nine").digest


def test_the_place_of_the_file_does_not_matter(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text(DATA_ONLY)
    assert make_design(load(tmp_path / "x.yaml")).digest == design("data").digest


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_a_design_can_be_shared(layout: str) -> None:
    """Secrets are marks in a design: its JSON has none, and the marks are all it has."""
    text = json.dumps(design(layout).as_json())
    assert "PRIVATE KEY" not in text
    assert all(f"@@{secret.name}@@" in text for secret in design(layout).secrets())
    renamed = replace(design(layout).spec, name="other")
    assert make_design(renamed).digest != design(layout).digest, "the digest is of the content"


def test_archives_carry_the_digest_of_their_source() -> None:
    archives = [part for _, parts in members("three") for part in parts if isinstance(part, Archive)]
    assert archives
    assert {part.digest for part in archives} == {SOURCE_DIGEST}


def test_secrets_are_declared_alike_everywhere() -> None:
    found: dict[str, Secret] = {}
    for _, parts in members("nine"):
        for part in parts:
            if isinstance(part, Secret):
                assert found.setdefault(part.name, part) == part
