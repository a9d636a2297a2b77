"""From answers to servers: figures that can be checked by hand, and customers who get a plan or a refusal."""

import random
import re
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.core.registry import registry
from holdfast.features.init.planning.first_file import spec_of
from holdfast.features.init.planning.prices import PRICES as PRICE_TABLE
from holdfast.features.init.planning.prices import read_prices
from holdfast.features.init.planning.propose import assess, propose
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.software import DATABASES, LAYOUTS, SOFTWARE
from tests.support.cli import Desk, Keyboard
from tests.support.cluster_files import build_spec
from tests.support.project import ROOT

PRICES = read_prices()
FILE = Path("cluster.yaml")
PRIVATE = "10.0.0.2 10.0.0.3 10.0.0.4"
PUBLIC = "--public 198.51.100.1 --public 198.51.100.2 --public 198.51.100.3"
CUSTOMERS: dict[str, tuple[Exit, *tuple[str, ...]]] = {
    "agency": (Exit.OK, "25 WordPress", "floating address"),
    "bakery": (Exit.UNFIT, "you have nobody", "managed hosting for a shop"),
    "club": (Exit.OK, "A single server meets your goals"),
    "game": (Exit.UNFIT, "need a specialist", '"at the weekend"'),
    "hospital": (Exit.UNFIT, "no engine for Oracle", "Data Guard"),
    "library": (Exit.OK, "MediaWiki with MySQL, Tomcat with PostgreSQL", "(off-site backups"),
    "newspaper": (Exit.OK, "DNS service with health checks"),
    "notary": (Exit.UNFIT, "needs Windows", "off-site backups"),
    "parts": (Exit.OK, "the servers that you have"),
    "school": (Exit.UNFIT, "Stay where you are", "your budget is 250 EUR"),
    "startup": (Exit.UNFIT, "-a hosting=rented", "Elasticsearch", "data must stay in the EU"),
    "tickets": (Exit.UNFIT, "8,000 orders in 10 minutes", "-a budget="),
}


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    return Desk(tmp_path, monkeypatch, capsys)


def play(desk: Desk, customer: str, *words: str) -> tuple[int, str, str]:
    return desk.holdfast("init", "--answers", str(ROOT / f"tests/data/customers/{customer}.yaml"), *words)


@pytest.mark.slow
@pytest.mark.parametrize(("hosting", "outage_s"), [("rented", 15), ("own", 8), ("hetzner", 18), ("vps", 180)])
def test_the_written_file_is_judged_as_it_was_proposed(hosting: str, outage_s: float) -> None:
    answers = interpret_answers({"software": "wordpress", "hosting": hosting})
    found, text = propose(answers, PRICES, "blog")
    assert assess(answers, PRICES, make_design(spec_of(text))) == found
    assert found.cluster
    assert found.cluster.outage_s == outage_s


@pytest.mark.slow
@pytest.mark.parametrize("customer", CUSTOMERS)
def test_a_customer_gets_a_sound_file_or_a_refusal(desk: Desk, customer: str) -> None:
    expected, *sentences = CUSTOMERS[customer]
    code, printed, _ = play(desk, customer)
    assert (code, [each for each in sentences if each not in printed]) == (expected, [])
    assert desk.holdfast("check")[0] == Exit.OK if code == Exit.OK else not FILE.exists()
    assert desk.holdfast("init")[:2] == (code, printed)
    follow_advice(desk, printed)


@pytest.mark.slow
def test_steep_growth_can_be_planned_for_a_few_months(desk: Desk) -> None:
    play(desk, "game")
    printed = desk.holdfast("init", "-apage_ms=24")[1]
    assert "-a horizon=3months" in printed
    assert "Servers: " in desk.holdfast("init", "-ahorizon=3months")[1]


def follow_advice(desk: Desk, printed: str) -> None:
    """Each suggested option must be a valid answer, and a file that results from it must be sound."""
    answers = Path("answers.yaml").read_text()
    for option in re.findall(r"`-a (\w+=\w+)`", printed):
        Path("answers.yaml").write_text(answers)
        code = desk.holdfast("init", "-a", option)[0]
        assert code == Exit.UNFIT or (code, desk.holdfast("check")[0]) == (Exit.OK, Exit.OK), option


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_any_answers_give_a_sound_file_or_advice(desk: Desk, seed: int) -> None:
    dice, kinds = random.Random(seed), [str(each) for each in SOFTWARE if not each.unsupported_reason]
    offered = {
        "hosting": "Hetzner DigitalOcean VPS AWS own shared",
        "extras": "queue cache queue,cache,staging",
        "existing": "1 2 4",
        "servers": "1 2 4 5 7",
        "budget": "60 200",
        "uploads": "none 900GB",
        "outage": "2s 20s 2d",
        "downtime": "99.9% 99.99%",
        "loss": "hour never",
        "second_place": "none standby standby",
        "logs": "1d 10y",
    }
    given = [f"-a{key}={dice.choice(each.split())}" for key, each in offered.items() if dice.random() < 0.5]
    given.append("-atraffic=1000 visits a day")
    code, printed, said = desk.holdfast("init", f"-asoftware={','.join(dice.sample(kinds, 1 + seed % 3))}", *given)
    assert desk.holdfast("check")[0] == Exit.OK if code == Exit.OK else "`-a " in printed, (given, said, printed)
    follow_advice(desk, printed)


@pytest.mark.slow
def test_the_file_has_all_that_was_asked_for(desk: Desk) -> None:
    answers = "name=Müller & Co", "software=wordpress, rails", "extras=queue", "logs=1 year", "traffic=100 rps"
    assert desk.holdfast("init", *(f"-a{each}" for each in answers))[0] == Exit.OK
    spec = load(FILE)
    options = {name: layer.options.model_dump() for name, layer in spec.layers.items()}
    assert [spec.layers[options[each]["database"]].engine for each in ("wordpress", "rails")] == [
        "galera",
        "postgres",
    ]
    assert (list(options["rails"]["workers"]), options["queue.rails"]["eviction"]) == (["jobs"], "noeviction")
    assert (spec.name, options["logs"]["archive"]) == ("muller-co", "365d")
    assert int(options["postgresql"]["parameters"]["max_connections"]) > 200


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "line"),
    [
        (f"{PRIVATE} {PUBLIC} --vip 198.51.100.9 -a hosting=hetzner", "provider: hetzner"),
        (f"{PRIVATE} {PUBLIC} --vip 198.51.100.9 -a hosting=digitalocean", "provider: digitalocean"),
        (f"{PRIVATE} {PUBLIC} --vip 198.51.100.9 -a hosting=proxmox", "public: 198.51.100.3"),
        (f"{PRIVATE} --standby 10.1.0.2 -a second_place=standby", "trusted_proxies"),
        ("198.51.100.1 198.51.100.2 203.0.113.3 -a hosting=vps", "wireguard: true"),
        ("198.51.100.1 --standby 203.0.113.3 -a second_place=standby -a outage=1d", "wireguard: true"),
        ("198.51.100.1 -a hosting=hetzner", "wireguard: true"),
    ],
)
def test_real_servers_get_their_providers_way_in_and_keep_it(desk: Desk, words: str, line: str) -> None:
    Path("provider.token").write_text("token")
    assert desk.holdfast("init", *words.split())[0] == Exit.OK
    text = FILE.read_text()
    assert (line in text, desk.holdfast("check")[0]) == (True, Exit.OK)
    assert (desk.holdfast("init")[0], FILE.read_text()) == (Exit.OK, text)


def test_a_network_is_not_widened_in_silence(desk: Desk) -> None:
    code, _, said = desk.holdfast("init", "192.168.1.11", "192.168.1.12", "192.168.2.11", "--vip", "192.168.1.100")
    assert (code, "different subnets" in said, desk.files()) == (Exit.USAGE, True, {})


@pytest.mark.parametrize("typed", ["Windows", "Minecraft", "Shopify", "java|Oracle", "1|nobody", "1|me|cloud||6 EUR"])
def test_a_deal_breaker_ends_the_dialogue_at_once(desk: Desk, typed: str) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard(typed.replace("|", "\n") + "\n"))
    code, printed, _ = desk.holdfast("init")
    assert (code, printed.startswith("Holdfast does not fit you")) == (Exit.UNFIT, True)


@pytest.mark.slow
def test_with_an_agency_the_bakery_gets_the_example_that_runs_and_backups_of_its_photographs(desk: Desk) -> None:
    play(desk, "bakery")
    assert desk.holdfast("init", "-a", "staff=an agency")[0] == Exit.OK
    spec, example = load(FILE), load(ROOT / "examples/wordpress/cluster.yaml")
    assert spec.layers["app"].options.model_copy(update={"source": "site"}) == example.layers["app"].options
    assert all(spec.layers[each] == example.layers[each] for each in ("database", "uploads"))
    assert spec.sources["app"].digest == example.sources["app"].digest
    design = make_design(spec)
    assert any("uploads" in str(design.parts[each]) for each in design.members_of("restic"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "answers",
    [
        *(f"software={each}" for each in SOFTWARE if not each.unsupported_reason),
        *(f"software={each},servers={count}" for each in ("wordpress", "php", "django") for count in (4, 5, 7)),
        "database=none,uploads=none",
        "database=external,servers=6",
        "software=php,database=postgres,loss=never,outage=10s,hosting=own,logs=10y",
        "software=java,database=mysql,loss=never,outage=10s,hosting=own",
        "servers=30",
        "software=python,extras=queue,second_place=standby,servers=7,loss=never",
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
        ("-a budget=$10", "your budget is 10 USD (about 9 EUR)"),
        ("-a uploads=19TB", "keep uploads in object storage"),
        ("-a software=2xwordpress -a second_place=standby", "only the first one can have a standby site"),
        ("-a traffic=250rps -a servers=3", "-a servers=any"),
        ("-a servers=2", "have no quorum"),
        ("-a software=django -a database=sqlite", "-a database=PostgreSQL"),
    ],
)
def test_what_cannot_be_had_is_refused(desk: Desk, words: str, reason: str) -> None:
    code, printed, _ = desk.holdfast("init", *words.split())
    assert (code, reason in printed, FILE.exists()) == (Exit.UNFIT, True, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "lines"),
    [
        ("-a software=Gitea", ("single: true", "volumes: {/data: shared}", "kind: files")),
        ("-a software=Ghost -a servers=1", ("/var/lib/ghost/content: shared", "engine: galera")),
        ("-a software=Forgejo,WordPress,static", ("single: true", "files: [wp-content/uploads]")),
        ("-a software=docker -a storage=folders", ("volumes: {/data: shared}",)),
        ("-a software=2xwordpress -a trust=no", ("database: wordpress-2-db",)),
        ("-a software=django -a database=sqlite -a servers=1", ("local: [uploads, data]", "backup: {}")),
        ("-a software=Gitea -a database=sqlite -a servers=1", ("volumes: {/data: local}",)),
    ],
)
def test_what_check_accepts_is_planned(desk, words, lines):
    code, printed, said = desk.holdfast("init", *words.split())
    assert code == Exit.OK, printed + said
    assert [line for line in lines if line not in FILE.read_text()] == []
    assert desk.holdfast("check")[0] == Exit.OK


def test_every_database_engine_can_be_planned():
    engines = {name for name, component in registry().items() if component.kind == "database"}
    assert {database.engine for database in DATABASES} - {""} == engines


def test_an_older_price_table_with_hosting_services_loads():
    assert read_prices(f"{PRICE_TABLE}shared: 8\nmanaged: 2\n") == PRICES


@pytest.mark.slow
def test_named_servers_stay_when_answers_change_and_may_be_in_several_subnets(desk: Desk) -> None:
    servers = "10.0.1.10", "10.0.2.10", "db=10.0.3.10", "--network", "10.0.0.0/16"
    assert desk.holdfast("init", *servers, "-a", "hosting=AWS")[0] == Exit.OK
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
    design = make_design(spec_of(propose(interpret_answers({"servers": "5"}), PRICES, "five")[1]))
    found = assess(interpret_answers({"servers": "30"}), PRICES, design).cluster
    assert found
    assert [each.count for each in found.sizes] == [5]


@pytest.mark.slow
def test_own_prices_judge_the_budget(desk: Desk) -> None:
    assert desk.holdfast("init", "-a", "budget=100")[0] == Exit.OK
    Path("prices.yaml").write_text(Path("prices.yaml").read_text().replace("balancer: 10", "balancer: 99"))
    assert desk.holdfast("init")[0] == Exit.UNFIT


@pytest.mark.slow
def test_on_a_terminal_it_asks_again_and_goes_back(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("bakery\nphp\nback\n1, 7\nI don't know\n" + "\n" * 25))
    code, _, said = desk.holdfast("init")
    assert (code, "not one of the choices" in said, "Understood: PHP" in said) == (Exit.OK, True, True)
    assert "\nsoftware: WordPress, Node.js\n" in Path("answers.yaml").read_text()


def test_the_end_of_input_answers_nothing(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("php\n"))
    assert (desk.holdfast("init")[0], desk.files()) == (Exit.INTERRUPTED, {})


def test_without_a_database_nobody_is_asked_for_its_size(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard("static" + "\n" * 10))
    said = desk.holdfast("init")[2]
    assert ("How large are the databases" in said, "How large are uploads" in said) == (False, True)


@pytest.mark.slow
def test_the_condition_of_object_storage_is_in_the_plan_and_the_document(desk: Desk) -> None:
    answers = "software=Drupal", "business=news", "traffic=50 rps", "uploads=4TB", "uploads_growth=none"
    printed = desk.holdfast("init", "-astorage=S3", *(f"-a{answer}" for answer in answers))[1]
    assert "object storage 60" in printed
    for text in (printed, " ".join(desk.holdfast("show", "design")[1].split())):
        assert "back them up yourself" in text
    assert load(FILE).of_kind("files")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "bought"),
    [
        ("", "off-site"),
        ("(16 cores, 64 GB, 2 TB each)", "off-site"),
        ("16 cores, 64 GB, 200 GB", "disks"),
        ("16 cores, 64 GB, 800 GB", "disks"),
        ("2 cores, 2 GB, 2 TB", "servers"),
    ],
)
def test_existing_servers_are_judged_by_their_size(desk: Desk, size: str, bought: str) -> None:
    printed = desk.holdfast("init", "-ahosting=own", "-adata=100GB", f"-aexisting=3 {size}")[1]
    assert f"a month ({bought}" in printed
    assert ("only if your servers are large enough" in printed) == (not size)


@pytest.mark.slow
def test_named_products_get_their_folders_and_extensions(desk: Desk) -> None:
    printed = desk.holdfast("init", f"-asoftware=PHP,{','.join(LAYOUTS)}", "-adatabase=PostGIS", "-adata=300GB")[1]
    options = {name: layer.options.model_dump() for name, layer in load(FILE).layers.items()}
    folders = [options[it]["files"] for it in ("php", "moodle", "nextcloud")]
    assert folders == [("uploads",), ("moodledata",), ("data",)]
    assert options["database"]["extensions"] == ("postgis",)
    assert "such as a search engine" in printed
    assert "64 GB of memory" in printed
    assert "has no" not in desk.holdfast("check")[1]


@pytest.mark.slow
def test_many_sites_draw_few_findings(desk: Desk) -> None:
    desk.holdfast("init", "-asoftware=5 WordPress, static", "-atrust=yes")
    printed = desk.holdfast("check")[1]
    assert (printed.count("sends mail"), "sessions" in printed, "5 applications share" in printed) == (1, False, True)


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 40])
def test_sites_share_no_mariadb_unless_the_user_says_so(desk: Desk, count: int) -> None:
    assert desk.holdfast("init", f"-asoftware={count} WordPress")[0] == 0
    spec = build_spec(FILE.read_text())
    assert len({app.options.database for app in spec.of_kind("app")}) == len(spec.of_kind("database")) == count
    assert "mutual_trust" not in FILE.read_text()


@pytest.mark.slow
def test_each_missed_goal_gets_its_advice(desk: Desk) -> None:
    shop = "software=WooCommerce", "business=shop", "uploads=400GB", "budget=£150"
    printed = desk.holdfast("init", *(f"-a{each}" for each in shop), "-adowntime=a few hours")[1]
    assert re.findall(r"`-a (\w+)=", printed) == ["downtime", "second_place", "budget", "storage"]
    assert "downtime: 3 hours a year" in printed


@pytest.mark.slow
def test_a_static_site_beside_an_application_gets_no_folder_for_uploads(desk: Desk) -> None:
    desk.holdfast("init", "-asoftware=Rails,static")
    assert (re.findall(r"files: \[(.+)\]", FILE.read_text()), desk.holdfast("check")[0]) == (["uploads"], Exit.OK)
