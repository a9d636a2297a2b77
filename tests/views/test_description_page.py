"""How the design document reads: its contents, its pictures, and words that fit the size of the cluster."""

import re

import pytest

from holdfast.cli.measurements import estimate_move
from holdfast.views.description.markdown import render_description
from holdfast.views.description.page import render_description_html
from holdfast.views.description.servers import servers_svg
from holdfast.views.description.subject import Subject
from tests.support.description import FILES, WITH_FILES, document, file_of, row, subject
from tests.support.failures import design

pytestmark = pytest.mark.slow


def test_the_contents_link_to_every_chapter() -> None:
    made = render_description_html("shop", render_description(subject("usual", "peak: 2"), "2026-12-25"))
    chapters = re.findall(r'<h2 id="(\d[^"]*)"', made)
    assert re.findall('href="#([^"]*)"', made) == ["contents", "summary", *chapters]
    assert any(each.endswith("-moving-from-todays-system") for each in chapters)


def test_missed_goals_come_first_and_only_they_are_marked() -> None:
    text = render_description(subject("usual", "{outage: 1 s, uploads: none}"), "2026-12-25")
    assert "> **✗ As it stands, this design misses 2 goals.**" in text.partition("**The need")[0]
    marked = re.findall('<tr class="broken">\n<td>(.*)</td>', render_description_html("shop", text))
    assert marked == ["Outage when a server fails", "Protection against fire"]
    assert "✗" not in document("offsite", "uploads: none")


@pytest.mark.parametrize("name", FILES)
def test_the_picture_has_every_server_once(name: str) -> None:
    made = subject(name).design
    cards = re.findall("<g><title>(.*?)</title>", servers_svg(made))
    assert sorted(", ".join(cards).split(", ")) == sorted(host.name for host in made.spec.hosts)


def test_the_picture_joins_equal_servers_and_leaves_agents_out() -> None:
    assert ">2 servers<" in servers_svg(subject("tiers").design)
    usual = servers_svg(subject("usual").design)
    assert [usual.count(f">{layer}<") for layer in ("database", "metrics", "logs", "backup")] == [3, 2, 2, 2]


def test_one_server_is_not_described_as_several() -> None:
    text = document("one server")
    assert not re.search("(?i)all servers|all hosts|several servers|a server down|less busy|only replication", text)
    assert "less busy" in document("usual")


def test_the_standby_site_helps_when_two_servers_fail() -> None:
    assert ["standby" in row(document(name), "Any two servers.*")[-1] for name in ("sites", "usual")] == [True, False]


def test_ports_are_an_assumption_and_no_risk() -> None:
    risks, assumptions = document("sites").partition(". Risks\n")[2].split("\n## ")[:2]
    assert ("5432/tcp" in risks, "5432/tcp" in assumptions) == (False, True)


def test_several_applications_are_told_apart_and_not_repeated() -> None:
    apps = {name: f"kind: app, {WITH_FILES}, domains: [{name}.example.org]" for name in ("blog", "shop")}
    made = design(file_of(app=None, uploads="kind: files", **apps))
    text = render_description(
        Subject(made, moves={name: estimate_move(name, (), None) for name in apps}), "2026-12-25"
    )
    assert row(text, "blog, shop") == ["That application is unreachable until it is repaired"]
    assert text.count("The way back") == text.count("- Uploaded files") == text.count("--plan --app shop") == 1
