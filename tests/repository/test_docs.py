"""The pages say what the code does: verbs, options, components, links that lead somewhere, examples that work."""

import importlib
import json
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

import holdfast.engines.system
from holdfast import catalog
from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.config.parse import parse
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import make_design
from holdfast.core.design.render import render_design
from holdfast.core.registry import registry
from holdfast.features.go_live.checklist import ITEMS
from scripts import alerts_page, pages
from scripts.databases_page import databases_page
from tests.support import project
from tests.support.cluster_files import example_design
from tests.support.generated_pages import must_be_fresh
from tests.support.project import ROOT

EXAMPLE = ROOT / "cluster.yaml"
BLOCK = re.compile(r"^`(?P<path>src/[^`]+)`\n\n```[a-z]+\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
COMMAND = re.compile(r"^ *(?:\$ )?(?:sudo )?(?:\.venv/bin/)?holdfast ([a-z][^#\n]*)", re.MULTILINE)
YAML_BLOCK = re.compile(r"^```yaml\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FENCED = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)
LINE = 120
PAGES = sorted(path for path in project.committed() if path.suffix == ".md")


def test_the_page_of_verbs_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/cli.md", pages.cli_page())


def test_the_page_of_answers_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/answers.md", pages.answers_page())


@pytest.mark.parametrize("answers", sorted((ROOT / "examples/plans").glob("*.yaml")), ids=lambda each: each.stem)
@pytest.mark.slow
def test_the_plans_are_fresh(answers: Path) -> None:
    must_be_fresh(answers.with_suffix(".md"), pages.plan_page(answers))


def test_the_page_of_components_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/components.md", pages.components_page())


def test_the_page_of_databases_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/databases.md", databases_page())


def test_the_page_of_faults_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/faults.md", pages.faults_page(example_design()))


def test_the_page_of_alerts_is_fresh() -> None:
    must_be_fresh(ROOT / "docs/reference/alerts.md", alerts_page.alerts_page())


def test_the_checklist_is_fresh() -> None:
    page, mark = (
        ROOT / "docs/how-to/go-live.md",
        "<!-- `make docs` writes the rest, from features/go_live/checklist.py. -->\n",
    )
    text = page.read_text().partition(mark)[0] + mark
    for heading, is_judged in (("What the command checks", True), ("What only you can check", False)):
        items = (each for each in ITEMS if bool(each.judge) == is_judged)
        lines = (f"- **[{each.goal}]({each.page})** (`{each.name}`).\n  {each.remedy}\n" for each in items)
        text += f"\n## {heading}\n\n{''.join(lines)}"
    must_be_fresh(page, text)


def test_every_exit_code_has_a_meaning() -> None:
    assert set(pages.EXIT_MEANINGS) == set(Exit)


@pytest.mark.parametrize("words", sorted(pages.verbs()))
def test_every_verb_explains_itself(words: str) -> None:
    command = pages.verbs()[words]
    assert (command.help or "").strip()
    bare = [
        each.name for each in command.params if each.param_type_name == "option" and not getattr(each, "help", "")
    ]
    assert not bare, f"options of {words} without a meaning: {bare}"


def test_the_readme_is_short_enough_to_be_read_to_the_end() -> None:
    assert len((ROOT / "README.md").read_text().split()) <= 900


def test_every_page_is_one_or_two_clicks_from_the_readme() -> None:
    near = linked(ROOT / "README.md")
    found = near.union(*(linked(path) for path in near if path.suffix == ".md"))
    pages_of_docs = {path for path in PAGES if path.is_relative_to(ROOT / "docs")}
    assert sorted(map(project.name, pages_of_docs - found)) == []


def test_every_layer_option_is_explained() -> None:
    page = (ROOT / "docs/reference/cluster-yaml.md").read_text()
    options = {
        f"layers.{component.kind}.{key}"
        for component in registry().values()
        if component.kind
        for key in component.options.model_fields
    }
    assert options, "nothing was tried"
    assert sorted(option for option in options if f"- `{option}` (" not in page) == []


def links(path: Path) -> Iterator[tuple[str, Path, str]]:
    """Each link of a page into this repository: as it is written, its file, and its section ("" for none)."""
    for each in LINK.findall(path.read_text()):
        if "://" not in each:
            name, _, section = each.partition("#")
            yield each, (path.parent / name).resolve() if name else path, section


def linked(path: Path) -> set[Path]:
    return {target for _, target, _ in links(path)}


@cache
def sections(path: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them."""
    headings = re.findall(r"^#+ (.+)$", path.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("path", PAGES, ids=project.name)
def test_links_lead_somewhere(path: Path) -> None:
    wrong = [
        written
        for written, target, section in links(path)
        if not target.exists() or (section and section not in sections(target))
    ]
    assert wrong == []


@pytest.mark.parametrize("path", PAGES, ids=project.name)
def test_prose_is_wrapped(path: Path) -> None:
    """Tables, code and what cannot be broken are as long as they are."""
    prose = FENCED.sub("", path.read_text()).splitlines()
    long = [line for line in prose if len(line) > LINE and " " in line.strip() and not line.startswith(("|", "    "))]
    assert long == [], f"lines of more than {LINE} characters"


def verb_of(line: str) -> str:
    """The longest verb that a command line begins with; "" for none."""
    words = line.split()
    found = [known for known in pages.verbs() if words[: len(known.split())] == known.split()]
    return max(found, key=len, default="")


def commands() -> Iterator[tuple[str, str]]:
    for path in PAGES:
        for line in COMMAND.findall(path.read_text()):
            yield project.name(path), line.strip()


def test_pages_use_verbs_and_options_that_exist() -> None:
    found = list(commands())
    assert len(found) > 20, "the pages show how Holdfast is used"
    assert sorted(f"{page}: holdfast {line}" for page, line in found if not is_possible(line)) == []


def is_possible(line: str) -> bool:
    verb = verb_of(line)
    if not verb:
        return False
    known = {name for each in pages.verbs()[verb].params for name in (*each.opts, *each.secondary_opts)} | {
        "-h",
        "--help",
    }
    given = [word.split("=")[0] for word in line.split(" -- ")[0].split() if re.match(r"--?[a-z]", word)]
    return set(given) <= known


@pytest.mark.parametrize("path", PAGES, ids=project.name)
def test_cluster_files_in_pages_are_sound(path: Path) -> None:
    for text in YAML_BLOCK.findall(path.read_text()):
        if text.startswith("name:"):
            make_design(parse(text, project.name(path), lambda *_: "0" * 64))


@pytest.mark.parametrize(
    ("page", "example"),
    [
        ("README.md", "cluster.yaml"),
        ("docs/index.md", "cluster.yaml"),
        ("docs/how-to/several-apps.md", "examples/company/cluster.yaml"),
    ],
)
def test_pages_show_examples_as_they_are(page: str, example: str) -> None:
    lines = (ROOT / example).read_text().splitlines(keepends=True)
    shown = YAML_BLOCK.findall((ROOT / page).read_text())[0]
    assert shown == "".join(line for line in lines if not line.startswith("#"))


# The worked example of CONTRIBUTING.md


def example() -> dict[str, str]:
    """Path below engines/system/ → text, of every file that the page shows."""
    found = BLOCK.finditer((ROOT / "CONTRIBUTING.md").read_text())
    return {each["path"].removeprefix("src/holdfast/engines/system/"): each["text"] for each in found}


@pytest.fixture
def motd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The component of the page, where the project finds it."""
    for name, text in example().items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.setattr(holdfast.engines.system, "__path__", [*holdfast.engines.system.__path__, str(tmp_path)])
    monkeypatch.setitem(catalog.COMPONENTS, "motd", "holdfast.engines.system.motd")
    importlib.invalidate_caches()
    yield tmp_path / "motd"
    for name in [each for each in sys.modules if each.startswith("holdfast.engines.system.motd")]:
        del sys.modules[name]
    vars(holdfast.engines.system).pop("motd", None)


def test_the_component_of_the_contributing_page_works(motd: Path) -> None:
    known = registry.__wrapped__()
    assert "motd" in known, "a folder and its line in the catalog are all it takes"
    made = make_design(load(EXAMPLE), known)
    assert render_design(made)["a/etc/motd.d/holdfast"].startswith("a (10.77.0.11, zone rack1) of cluster shop.\n")
    (probe,) = known["motd"].probes(made.contexts[Member("motd", "a")])
    samples = sorted(motd.glob("samples/*.json"))
    assert len(samples) == 2
    for path in samples:
        data = json.loads(path.read_text())
        expected = data.pop("expect")
        assert probe.read(Output(**data)).state.value == expected["state"]
