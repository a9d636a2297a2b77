"""From answers to servers: figures that can be checked by hand, and customers who get a plan or a refusal."""

import io
from math import prod
from pathlib import Path

import pytest

from clikit import Desk
from holdfast.components import registry
from holdfast.design.design import make_design
from holdfast.design.load import load
from holdfast.design.planning.first_file import spec_of
from holdfast.design.planning.prices import read_prices
from holdfast.design.planning.propose import assess, propose
from holdfast.design.planning.questions import understood
from holdfast.design.planning.size import load_of, sizes_of
from holdfast.design.planning.software import SOFTWARE, WINDOWS
from holdfast.model.errors import Exit
from house import ROOT

PRICES = read_prices()
EVERYTHING = frozenset({"app", "database", "files", "backup", "logs", "metrics"})
FILE = Path("cluster.yaml")
CUSTOMERS: dict[str, tuple[Exit, *tuple[str, ...]]] = {
    "bakery": (Exit.UNFIT, "you have nobody", "Closest to your goals: managed hosting"),
    "hospital": (Exit.UNFIT, "not Oracle", "Data Guard", "a year, and your limit is 1 minute"),
    "startup": (Exit.OK, "7,500 requests a second", "3 database servers", "For today's, a cluster of 3"),
    "newspaper": (Exit.OK, "page cache", "no longer in the browser"),
    "school": (Exit.OK, "You may not need Holdfast: server + warm spare"),
    "club": (Exit.UNFIT, "your budget is 30 EUR", "Closest to your goals: managed hosting"),
}


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    return Desk(tmp_path, monkeypatch, capsys)


class Keyboard(io.StringIO):
    def isatty(self) -> bool:
        return True


def play(desk: Desk, customer: str, *words: str) -> tuple[int, str, str]:
    return desk.holdfast("init", "--answers", str(ROOT / f"tests/data/customers/{customer}.yaml"), *words)


def test_the_load_follows_from_the_busiest_minutes_of_next_year() -> None:
    # 30 visits an order, 8 requests each, 3 times as many, 12 % of them in an hour, twice that at its peak.
    found = load_of(understood({"traffic": "1000 orders a day", "growth": "twice"}))
    assert (found.today_per_s, found.planned_per_s) == pytest.approx((48, 96))


@pytest.mark.parametrize("traffic", ["900 visits a month", "900 orders an hour", "900 rps"])
def test_the_printed_factors_give_the_load(traffic: str) -> None:
    found = load_of(understood({"traffic": traffic}))
    steps = (float(each[2:].replace(",", "")) ** {"×": 1, "÷": -1}[each[0]] for each, _ in found.factors[1:])
    assert 900 * prod(steps) == pytest.approx(found.planned_per_s)


@pytest.mark.slow
def test_an_assumed_goal_does_not_sell_a_cluster(desk: Desk) -> None:
    assert "You may not need Holdfast: managed hosting" in play(desk, "bakery", "-a", "staff=agency")[1]
    assert "You may not need" not in desk.holdfast("init", "-a", "loss=none")[1]


@pytest.mark.slow
@pytest.mark.parametrize(("hosting", "outage_s"), [("rented", 15), ("own", 8)])
def test_the_written_file_is_judged_as_it_was_proposed(hosting: str, outage_s: float) -> None:
    answers = understood({"software": "wordpress", "hosting": hosting})
    found, text = propose(answers, PRICES, "blog")
    assert assess(answers, PRICES, make_design(spec_of(text))) == found
    assert found.cluster
    assert found.cluster.outage_s == outage_s


def test_more_servers_do_not_relieve_the_leader() -> None:
    # 39 processors in all: a fifth for the leader, and the rest shared by the servers that are left.
    answers = understood({"traffic": "273 rps", "peak": "1", "growth": "none", "page_ms": "100"})
    shapes = ((3, 1), (5, 1), (5, 2), (30, 1))
    found = [sizes_of(answers, PRICES, [EVERYTHING] * count, dead)[0].server.processors for count, dead in shapes]
    assert found == [32, 16, 32, 16]


def test_a_disk_has_room_for_all_that_its_server_keeps() -> None:
    answers = understood({"data": "70 GB", "data_growth": "10 GB", "uploads": "50 GB", "uploads_growth": "none"})
    # System 20, database 150, trial restore 100, uploads 50, backups 150 + 60, logs 10, metrics 8: 548.
    assert sizes_of(answers, PRICES, [EVERYTHING] * 3, 1)[0].disk_gb == 560


def test_logs_get_room_for_as_long_as_they_are_kept() -> None:
    # 744,000 lines a day, 50 bytes each.
    assert load_of(understood({"logs": "10 years"})).logs_gb == 140


@pytest.mark.slow
@pytest.mark.parametrize("customer", CUSTOMERS)
def test_a_customer_gets_a_sound_file_or_a_refusal(desk: Desk, customer: str) -> None:
    expected, *sentences = CUSTOMERS[customer]
    code, printed, _ = play(desk, customer)
    assert (code, [each for each in sentences if each not in printed]) == (expected, [])
    assert printed.count(": survives") >= 3
    assert desk.holdfast("check")[0] == Exit.OK if code == Exit.OK else not FILE.exists()
    assert desk.holdfast("init")[:2] == (code, printed)


@pytest.mark.slow
@pytest.mark.parametrize("customer", ["payroll", "wholesaler"])
def test_two_places_are_offered_if_every_layer_can_follow(desk: Desk, customer: str) -> None:
    assert play(desk, customer, "-a", "second_place=backups", "-a", "downtime=no goal")[0] == Exit.OK
    can = all(registry()[each.engine].two_sites for each in load(FILE).layers.values())
    code, printed, _ = play(desk, customer)
    assert (code, "you want a standby site" in printed) == ((Exit.OK, False) if can else (Exit.UNFIT, True))
    assert bool(load(FILE).sites) == can
    assert desk.holdfast("check")[0] == Exit.OK


@pytest.mark.slow
def test_with_an_agency_the_bakery_gets_the_example_that_runs_and_backups_of_its_photographs(desk: Desk) -> None:
    play(desk, "bakery")
    assert desk.holdfast("init", "-a", "staff=an agency")[0] == Exit.OK
    spec, example = load(FILE), load(ROOT / "examples/wordpress/cluster.yaml")
    assert spec.layers["app"].options.model_copy(update={"source": "site"}) == example.layers["app"].options
    assert all(spec.layers[each] == example.layers[each] for each in ("database", "uploads"))
    assert spec.sources["app"].digest == example.sources["app"].digest
    design = make_design(spec)
    assert any("uploads" in str(design.parts[each]) for each in design.of("restic"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "answers",
    [
        *(f"software={each}" for each in SOFTWARE if each is not WINDOWS),
        *(f"software={each},servers={count}" for each in ("wordpress", "php", "django") for count in (4, 5, 7)),
        "database=none,uploads=none",
        "database=external,servers=6",
        "software=php,database=postgres,loss=never,outage=10s,hosting=own,logs=10y",
        "software=java,database=mysql,loss=never,outage=10s,hosting=own",
        "servers=30",
    ],
)
def test_every_file_passes_its_check(desk: Desk, answers: str) -> None:
    assert desk.holdfast("init", *(f"--answer={each}" for each in answers.split(",")))[0] == Exit.OK
    assert desk.holdfast("check")[0] == Exit.OK


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("-a outage=1s", "your limit is 1 s"),
        ("-a outage=10s", "delay of a provider's load balancer"),
        ("-a budget=$10", "your budget is 10 USD (about 9 EUR)"),
        ("-a uploads=9TB", "Keep the uploads in object storage"),
        ("-a peak=100x -a budget=50", "for that season only"),
        ("-a requests=5000/s", "of them in the database's leader"),
        ("-a software=IIS", "needs Windows"),
        ("-a software=WordPress -a database=postgres", "`database: mysql`"),
        ("-a visits=900000000", "no server in the price table"),
        ("-a requests=700/s -a servers=3", "Take more servers"),
        ("-a peak=2 10.0.0.1 10.0.0.2", "takes three servers"),
    ],
)
def test_what_cannot_be_had_is_refused(desk: Desk, words: str, reason: str) -> None:
    code, printed, _ = desk.holdfast("init", *words.split())
    assert (code, reason in printed, FILE.exists()) == (Exit.UNFIT, True, False)


@pytest.mark.slow
def test_named_servers_stay_when_answers_change_and_may_be_in_several_subnets(desk: Desk) -> None:
    assert desk.holdfast("init", "10.0.1.10", "10.0.2.10", "db=10.0.3.10", "-a", "hosting=AWS")[0] == Exit.OK
    assert desk.holdfast("init", "-a", "database=mysql")[0] == Exit.OK
    spec = load(FILE)
    assert (spec.host("db").address, spec.layers["database"].engine) == ("10.0.3.10", "galera")
    assert desk.holdfast("init", "-a", "servers=5")[0] == Exit.USAGE


@pytest.mark.slow
@pytest.mark.parametrize(("name", "text"), [("cluster.yaml", "# mine\n"), (".holdfast/vault.json", "{}")])
def test_a_file_that_was_edited_or_applied_is_judged_and_left_alone(desk: Desk, name: str, text: str) -> None:
    desk.holdfast("init", "-a", "peak=2")
    Path(name).parent.mkdir(exist_ok=True)
    with Path(name).open("a") as file:
        file.write(text)
    before = FILE.read_text()
    code, printed, _ = desk.holdfast("init", "-a", "database=mysql")
    assert (code, "has no MySQL" in printed, FILE.read_text()) == (Exit.UNFIT, True, before)


@pytest.mark.slow
def test_sizes_follow_the_hosts_of_the_file() -> None:
    design = make_design(spec_of(propose(understood({"servers": "5"}), PRICES, "five")[1]))
    found = assess(understood({"servers": "30"}), PRICES, design).cluster
    assert found
    assert [each.count for each in found.sizes] == [5]


@pytest.mark.slow
def test_own_prices_judge_the_budget(desk: Desk) -> None:
    assert desk.holdfast("init", "-a", "budget=100")[0] == Exit.OK
    Path("prices.yaml").write_text(Path("prices.yaml").read_text().replace("balancer: 10", "balancer: 99"))
    assert desk.holdfast("init")[0] == Exit.UNFIT


@pytest.mark.slow
def test_on_a_terminal_it_asks_again_and_goes_back(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("bakery\n?\nshop\nback\na blog\nI don't know\n" + "\n" * 15))
    code, _, said = desk.holdfast("init")
    assert (code, "choose from: shop" in said, "Understood: site" in said) == (Exit.OK, True, True)
    assert "\nbusiness: a blog\n" in Path("answers.yaml").read_text()


def test_the_end_of_input_answers_nothing(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("shop\n"))
    assert (desk.holdfast("init")[0], desk.files()) == (Exit.INTERRUPTED, {})


def test_without_a_database_nobody_is_asked_for_its_size(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("site\nstatic\nnone\n\n\n\n"))
    said = desk.holdfast("init")[2]
    assert ("How large is the database" in said, "uploaded files" in said) == (False, True)
