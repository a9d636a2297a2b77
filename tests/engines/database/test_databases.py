"""Several databases in one file: each is a cluster of its own on the same hosts, and applications choose one."""

import json
import re

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Step, Unit
from holdfast.core.design.design import Design, weaknesses
from holdfast.testing.drills.clients.endpoints import sql_endpoints
from holdfast.testing.drills.faults.catalogue import faults_of, scenarios
from holdfast.testing.drills.monitoring.journals import failover_milestones
from tests.support.several_databases import TEXT, design

ALONE = re.sub("  (news|newsdb): .*\n", "", TEXT)


def written(made: Design, member: str) -> dict[str, str]:
    """Everything that a member is: its files by path, and the commands of its steps and checks."""
    parts = made.parts[Member(*member.split("@"))]
    files = {part.path: part.content for part in parts if isinstance(part, File)}
    steps = {part.name: " ".join((*part.argv, *part.unless)) for part in parts if isinstance(part, Step)}
    units = {part.name: " ".join(part.verify) for part in parts if isinstance(part, Unit)}
    return files | steps | units


def own(made: Design, *members: str) -> list[dict[str, str]]:
    """What each of two members is, but for the programs that both share."""
    first, second = (written(made, member) for member in members)
    shared = first.keys() & second.keys()
    assert all(path.startswith("/usr/local/lib/holdfast/") for path in shared)
    assert {path: first[path] for path in shared} == {path: second[path] for path in shared}
    return [{path: text for path, text in each.items() if path not in shared} for each in (first, second)]


def test_a_second_cluster_changes_nothing_of_the_first() -> None:
    alone, both = design(ALONE), design()
    assert both.parts[Member("postgres", "a")] == alone.parts[Member("postgres", "a")]


def test_a_second_cluster_names_nothing_of_the_first() -> None:
    made = design()
    first, second = own(made, "postgres@a", "newsdb@a")
    ours = {path for path in first if path.startswith(("/etc/patroni/", "/usr/local/lib/holdfast/"))}
    foreign = (*ours, "/etc/patroni/tls", "patroni.service", "/run/patroni/", "/run/postgres-upkeep/", "5432", "8008")
    found = {(path, name) for path, text in second.items() for name in foreign if re.search(rf"{name}\b(?!-)", text)}
    assert found == set()
    config = second["/etc/patroni/newsdb.yml"]
    assert re.findall("^scope: (.*)$|  data_dir: (.*)$", config, re.MULTILINE) == [
        ("office-newsdb", ""),
        ("", "/var/lib/postgresql/17/office-newsdb"),
    ]


@pytest.mark.parametrize(
    ("member", "path", "port", "login"),
    [
        ("shop@b", "/etc/holdfast/app-shop.env", 5000, "app_shop:@@database/app_shop@@"),
        ("news@b", "/etc/holdfast/app-news.env", 7126, "app_news:@@database-newsdb/app_news@@"),
    ],
)
def test_an_application_speaks_to_the_leader_of_its_own_database(
    member: str, path: str, port: int, login: str
) -> None:
    made = design()
    (url,) = re.findall('^DATABASE_URL="postgresql://(.*)/', written(made, member)[path], re.MULTILINE)
    assert url.startswith(f"{login}@127.0.0.1:{port}/")
    router = written(made, "haproxy@b")["/etc/haproxy/haproxy.cfg"]
    (farm,) = re.findall(rf"bind 127.0.0.1:{port}\n.*?default_backend (\S+)", router, re.DOTALL)
    database = "postgres" if port == 5000 else "newsdb"
    server = made.declarations[Member(database, "a")].offers[0].port
    assert f"server a 10.5.0.1:{server} check" in router.partition(f"\nbackend {farm}\n")[2].partition("\n\n")[0]
    roles = "/etc/patroni/roles.json" if port == 5000 else "/etc/patroni/newsdb/roles.json"
    owners = {each.get("database") for each in json.loads(written(made, f"{database}@a")[roles])["roles"]}
    assert owners == {None, "app", login.partition(":")[0]}


def test_each_is_watched_over_by_a_service_of_its_own() -> None:
    made = design(TEXT)
    first, second = own(made, "watcher@a", "watcher-newsdb@a")
    settings = [json.loads(first["/etc/holdfast/watch.json"]), json.loads(second["/etc/holdfast/watch-newsdb.json"])]
    assert [each["database"]["unit"] for each in settings] == ["patroni.service", "patroni@newsdb.service"]
    assert all(settings[0]["database"][word] != settings[1]["database"][word] for word in ("receiver", "recovering"))
    # Two that move the leader of the dcs would send it to and fro.
    assert [bool(each["store"]["near"]) for each in settings] == [True, False]
    state = "".join(second.values())
    assert not re.search(r'/(run|lib)/holdfast-watch["/ ]|holdfast_(fence|self_fence|local_dcs)["\n]', state)


def test_the_only_database_need_not_be_named() -> None:
    unsaid = ALONE.replace(", database: database", "")
    assert design(unsaid).digest == design(ALONE).digest


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        (", database: newsdb", "", "5:3: layer news does not say which database it uses: database or newsdb"),
        ("database: newsdb", "database: newdb", "there is no database 'newdb'; write database or newsdb"),
        ("  newsdb: {", "  tls: {", "a database cannot be called tls"),
        (
            "  newsdb: {",
            "  db170: {kind: database}\n  newsdb: {",
            "layers db170 and newsdb would have the same ports",
        ),
    ],
)
def test_what_is_unclear_is_refused(before: str, after: str, said: str) -> None:
    assert before in TEXT
    with pytest.raises(SpecError) as caught:
        design(TEXT.replace(before, after))
    assert said in str(caught.value)


def test_a_weakness_names_the_database_that_has_it() -> None:
    found = [
        each.message
        for each in weaknesses(design(TEXT.replace("{kind: database}", "{kind: database, hosts: [b]}")).spec)
    ]
    assert found[0].startswith("newsdb: the database runs on b only"), found


def test_drills_are_for_the_first_one_and_its_faults_for_each() -> None:
    alone, both = design(ALONE), design()
    targets = {fault.name: fault.target for fault in faults_of(both)}
    assert targets["postgres-postmaster-kill"] == "leader"
    assert targets["newsdb-postmaster-kill"] == "newsdb:leader"
    drills = {each.name: each for each in scenarios(both)}
    assert [drills[each.name] for each in scenarios(alone) if each.name.startswith("postgres")] == [
        each for name, each in drills.items() if name.startswith("postgres")
    ]
    assert not any("newsdb" in fault.fault for each in drills.values() for fault in each.faults)
    assert sql_endpoints(both) == sql_endpoints(alone)
    assert failover_milestones(both) == failover_milestones(alone)
