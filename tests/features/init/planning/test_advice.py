"""The planner's answer: it is short, counts the move, a CDN and extensions, and may advise against a cluster."""

from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import make_design
from holdfast.features.app_import.estimate import Transfer, estimate_outage_s
from holdfast.features.init.planning.alternatives import move_outage_s
from holdfast.features.init.planning.first_file import first_file, lab_servers, spec_of
from holdfast.features.init.planning.reading import format_answer, interpret_answers
from holdfast.features.init.planning.size import estimate_load
from tests.support.cli import Desk


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    return Desk(tmp_path, monkeypatch, capsys)


def ask(desk: Desk, **answers: str) -> tuple[int, str]:
    code, printed, _ = desk.holdfast("init", *(f"-a{key}={text}" for key, text in answers.items()))
    return code, printed


@pytest.mark.slow
def test_a_move_by_dump_counts_against_the_limit_for_downtime(desk: Desk) -> None:
    code, printed = ask(desk, software="Odoo", data="100 GB", downtime="6 h", origin="shared hosting")
    assert (code, "in the year of the move" in printed, "-a origin=server" in printed) == (Exit.UNFIT, True, True)
    code, printed = ask(desk, origin="server")
    assert (code, "writes pause for seconds" in printed) == (Exit.OK, True)
    assert len(printed.split()) < 250


@pytest.mark.slow
@pytest.mark.parametrize("database", ["PostgreSQL", "MySQL"])
def test_the_planner_and_the_import_estimate_a_dump_alike(database: str) -> None:
    answers = interpret_answers({"database": database, "data": "50 GB", "origin": "hosted"})
    design = make_design(spec_of(first_file("plan", lab_servers(3), answers)))
    dumps = design.context_of(design.member_name_for("app")).bindings_of(SqlTerms)[0].offer.terms.dumps
    assert dumps
    expected_s = estimate_outage_s(Transfer(50e9, bytes_per_s=dumps.import_bytes_per_s))
    assert move_outage_s(answers) == pytest.approx(expected_s, rel=0.05)


@pytest.mark.parametrize(("business", "share"), [("newspaper", 0.2), ("shop", 1.0)])
@pytest.mark.parametrize("mention", [{"extras": "Cloudflare"}, {"notes": "We are behind Cloudflare"}])
def test_a_cdn_relieves_only_a_site_that_people_read(business: str, share: float, mention: dict[str, str]) -> None:
    plain, cached = (interpret_answers({"business": business} | extra) for extra in ({}, mention))
    assert estimate_load(cached).planned_per_s == pytest.approx(share * estimate_load(plain).planned_per_s)
    assert not cached.unused_parts


def test_an_extension_reaches_the_file() -> None:
    answers = interpret_answers({"software": "Go", "database": "postgres with timescaledb"})
    assert ("extensions: [timescaledb]" in first_file("plan", lab_servers(3), answers), answers.unused_parts) == (
        True,
        (),
    )


@pytest.mark.slow
def test_founders_whose_database_stays_elsewhere_are_told_to_stay(desk: Desk) -> None:
    printed = ask(desk, software="Next.js", database="Supabase", traffic="no users yet", growth="1000 times")[1]
    assert printed.startswith("Stay where you are")


def test_steep_growth_is_written_out() -> None:
    assert format_answer(interpret_answers({"growth": "1000 times"}), "growth") == "1000 times as much in a year"
