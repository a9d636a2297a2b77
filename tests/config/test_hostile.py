"""Hostile texts in every option: refused in their place, or they arrive unchanged, as one word and nothing more."""

import json
import re
import shlex
from collections.abc import Iterator
from copy import deepcopy
from functools import cache
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from holdfast.config.errors import LocatedError, SpecError
from holdfast.config.parse import parse
from holdfast.config.schema import schema
from holdfast.config.shell_lines import needs_shell
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, fill_values, key_of, values_in
from holdfast.core.design.design import Design, make_design
from tests.support.effort import sample, tries

BASE: dict[str, Any] = {
    "name": "shop",
    "hosts": {"a": {"address": "192.0.2.11", "zone": "r1"}},
    "layers": {
        "edge": {"hosts": ["a"], "vip": "192.0.2.100", "interface": "eth0", "server_name": "a.example"},
        "app": {
            "hosts": ["a"],
            "source": "src",
            "command": "x",
            "environment": {"IT": "x"},
            "packages": ["git"],
            "files": ["uploads"],
        },
        "database": {"hosts": ["a"], "parameters": {"application_name": "x"}},
        "cache": {"hosts": ["a"]},
        "backup": {"hosts": ["a"], "check": {"question": "x"}},
        "logs": {"hosts": ["a"]},
        "metrics": {"hosts": ["a"]},
    },
}
SIGNS = ["'", '"', "\n", "$(id)", "`id`", ";", "%h", "{{ 7 * 7 }}", "@@database/app@@", "@@", "@", "\\", " ", "a"]
SIGNS += ["ü", "🛒", "#", "${HOME}", "}", "/", "-", ".", "=", "\t", ",", "&&", "a" * 300, "\u2028", "%", "$"]
# Hypothesis draws words from our source. A plain one may be a keyword that changes the design, as in `cache: none`.
ODD = st.text(max_size=20).filter(lambda text: not re.fullmatch("[a-z]+", text))
HOSTILE = st.lists(st.sampled_from(SIGNS), min_size=1, max_size=6).map("".join) | ODD
Path = tuple[str, ...]
# What a key is called where the file gives the name: IT, but for these.
KEYS = {"hosts": "a", "parameters": "application_name", "check": "question"}
# A harmless value for each kind of rule at the edge.
RULES = {"redirects": "a.example", "passwords": "a", "allow": "192.0.2.1", "headers": "a"}


def texts(found: Any, node: Any, path: Path) -> Iterator[Path]:
    """Every place below a node of the schema where a text can stand; "0" is an item of a list."""
    if "$ref" in node:
        node = found["$defs"][node["$ref"].removeprefix("#/$defs/")]
    for branch in (*node.get("anyOf", ()), *node.get("oneOf", ())):
        yield from texts(found, branch, path)
    if "string" in (node["type"] if isinstance(node.get("type"), list) else [node.get("type")]):
        yield path
    for key, each in node.get("properties", {}).items():
        yield from texts(found, each, (*path, key))
    if isinstance(node.get("items"), dict):
        yield from texts(found, node["items"], (*path, "0"))
    inner = [node.get("additionalProperties"), *node.get("patternProperties", {}).values()]
    for each in filter(lambda one: isinstance(one, dict), inner):
        yield from texts(found, each, (*path, KEYS.get(path[-1], "IT")))


@cache
def places() -> list[Path]:
    found = schema()
    return sorted({path for path in texts(found, found, ()) if "dcs" not in path})


def written(path: Path, text: str) -> str:
    """The base with a text in one place, as JSON, which is YAML."""
    whole = deepcopy(BASE)
    inner: Any = whole
    for key, following in zip(path, (*path[1:], ""), strict=True):
        if following == "":
            inner[key] = text
        elif following == "0":
            inner[key] = [text]
            break
        else:
            if not isinstance(inner.get(key), dict):
                inner[key] = {}
            inner = inner[key]
    return json.dumps(whole, ensure_ascii=False, indent=1)


def designed(document: str) -> Design:
    return make_design(parse(document, "f", lambda *_: "0" * 64))


def attempt(document: str) -> tuple[Design | None, tuple[LocatedError, ...]]:
    """The design of a document, or the faults for which it is refused."""
    try:
        return designed(document), ()
    except SpecError as error:
        return None, error.problems


def files(design: Design) -> dict[str, str]:
    """Path → text as it reaches the server when every secret is the word SECRET."""
    parts = [part for own in design.parts.values() for part in own if isinstance(part, File)]
    return {each.path: fill_values(each.content, dict.fromkeys(values_in(each.content), "SECRET")) for each in parts}


def environment(text: str) -> dict[str, str]:
    """An ``EnvironmentFile`` as systemd reads it."""
    found = re.findall(r'^(\w+)="((?:[^"\\]|\\.)*)"\n', text, re.MULTILINE | re.DOTALL)
    return {name: re.sub(r"\\(.)", r"\1", value, flags=re.DOTALL) for name, value in found}


def started(unit: str) -> list[str]:
    """The words of ``ExecStart=`` as systemd hands them to the program."""
    (line,) = re.findall("^ExecStart=(.*)$", unit, re.MULTILINE)
    words = re.findall(r'"((?:[^"\\]|\\.)*)"(?: |$)', line)
    assert " ".join(f'"{word}"' for word in words) == line
    assert not re.search(r"(?<!%)(%%)*%(?!%)|(?<!\$)(\$\$)*\$(?!\$)", line), "a specifier or a variable"
    return [re.sub(r"\\(.)", r"\1", word).replace("%%", "%").replace("$$", "$") for word in words]


def arrived(path: Path, design: Design) -> Any:
    """What became of the text on the server, for the places that take any text; None for others."""
    found = files(design)
    match path[-1]:
        case "IT" if "edge" not in path:
            return environment(found["/etc/holdfast/app.env"])["IT"]
        case "command":
            return started(found["/etc/systemd/system/app.service"])[1:]
        case "health":
            asked = re.findall(r' uri "((?:[^"\\]|\\.)*)" ver ', found["/etc/haproxy/haproxy.cfg"])
            return re.sub(r"\\(.)", r"\1", asked[0])
        case "application_name":
            return json.loads(found["/etc/patroni/dynamic.json"])["postgresql"]["parameters"]["application_name"]
        case "question":
            return json.loads(found["/etc/pgbackrest/copies.json"])["postgres"]["questions"]["question"]
        case "interface":
            return shlex.split(re.findall("^name=(.*)$", found["/usr/local/lib/holdfast/vip-interface"], re.M)[0])[0]
    return None


def shape(design: Design) -> dict[str, int]:
    """Every part, and how many lines it has: a text that is taken for more than a text changes that."""
    named = [(member, part) for member, own in design.parts.items() for part in own]
    return {
        f"{member.name} {key_of(part)}": part.content.count("\n") if isinstance(part, File) else 1
        for member, part in named
        if key_of(part) != "file:/etc/holdfast/app.env"
        and member != Member("app", "a")
        # Named after a user.
        and not key_of(part).startswith("secret:dashboard/user/")
    }


@cache
def base_shape(*, with_acme: bool, with_files: bool = False) -> dict[str, int]:
    """The shape without a hostile text. Any mail address brings the parts of ACME, any option of files that layer."""
    if with_files:
        return shape(designed(written(("layers", "files", "hosts", "0"), "a")))
    return shape(designed(written(("layers", "edge", "acme"), "me@a.example") if with_acme else json.dumps(BASE)))


def test_every_place_is_found() -> None:
    last = {path[-1] for path in places()}
    assert {"IT", "command", "health", "application_name", "interface", "server_name", "vip", "zone", "user"} <= last


@pytest.mark.parametrize("path", places(), ids=".".join)
@settings(max_examples=tries(6))
@given(text=HOSTILE)
@pytest.mark.slow
@example(text="/\n")
@example(text="a")
def test_a_hostile_text_is_refused_in_its_place_or_arrives(path: Path, text: str) -> None:
    document = written(path, text)
    design, faults = attempt(document)
    if design is None:
        assert faults
        assert all("\n" not in str(each) and 0 < each.line <= document.count("\n") + 1 for each in faults)
        return
    wanted = text
    if path[-1] == "command":
        wanted = ["/bin/bash", "-c", text.strip()] if needs_shell(text.strip()) else shlex.split(text)
    assert arrived(path, design) in (None, wanted)
    if path[1:2] == ("edge",) and path[2] in RULES:
        # A rule has lines of its own, and a password file is named after its text.
        harmless = designed(written(path, RULES[path[2]]))
        assert list(shape(design).values()) == list(shape(harmless).values())
    # A name of its own brings an application a way in.
    elif (
        path[:1] in (("layers",), ("hosts",))
        and "domains" not in path
        and path[-1] not in ("durability", "vip", "plain_http", "certificate", "heartbeat", "waiting_page")
    ):
        assert shape(design) == base_shape(with_acme=bool(text) and path[-1] == "acme", with_files=path[1] == "files")


@pytest.mark.parametrize("text", sample(SIGNS))
def test_a_variable_and_an_argument_take_any_text(text: str) -> None:
    if text == "\u2028":
        return
    if text != "\n":
        design = designed(written(("layers", "app", "command"), f"run {shlex.quote(text)}"))
        assert arrived(("command",), design) == ["run", text]
    assert arrived(("IT",), designed(written(("layers", "app", "environment", "IT"), text))) == text
