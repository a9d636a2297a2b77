"""What the programs of a database decide on its hosts: who may start, what a restore notes, what a role lacks."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.database.postgres.service import recovery_target, restore, roles, start
from holdfast.engines.database.postgres.service.configtest import quote_value, read_parameters
from holdfast.engines.database.postgres.service.facts import read_facts
from holdfast.engines.database.postgres.service.restore_note import RestoreRecord
from holdfast.host.errors import HostError
from tests.support.databases import Keys, facts
from tests.support.several_databases import design


@pytest.mark.parametrize(
    ("member", "path", "unit", "conninfo"),
    [
        ("postgres", "/etc/patroni/facts.json", "patroni.service", "postgres"),
        ("newsdb", "/etc/patroni/newsdb/facts.json", "patroni@newsdb.service", "port="),
    ],
)
def test_programs_are_told_which_database_is_meant(
    member: str, path: str, unit: str, conninfo: str, tmp_path: Path
) -> None:
    parts = design().parts[Member(member, "b")]
    (file,) = (part for part in parts if isinstance(part, File) and part.path == path)
    (tmp_path / "facts.json").write_text(file.content)
    told = read_facts(str(tmp_path / "facts.json"))
    assert (told.name, told.unit) == ("b", unit)
    assert told.conninfo.startswith(conninfo)
    assert told.dcs_endpoints[0].startswith("127.0.0.1:")


# Who may start


@pytest.mark.parametrize(
    ("keys", "may", "left"),
    [
        (None, False, None),
        ({}, True, {}),
        ({"restore": '{"leads": ""}'}, False, {"restore"}),
        ({"restore": '{"leads": "a"}'}, True, {"restore"}),
        ({"restore": '{"leads": "b"}'}, False, {"restore"}),
        # The restored database is led: nobody has to wait any more.
        ({"restore": '{"leads": "b"}', "leader": "b"}, True, {"leader"}),
    ],
)
def test_who_may_start_is_told_by_the_dcs(
    keys: dict[str, Any] | None, may: bool, left: set[str] | None, tmp_path: Path
) -> None:
    dcs, held = Keys(keys), tmp_path / "held.json"
    assert start.may_start(facts(name="a", hold_file=str(held)), dcs) is may
    assert (None if dcs.keys is None else set(dcs.keys)) == (None if left is None else set(left))
    # A probe reads why this member waits.
    assert held.exists() is (not may and keys is not None)


def test_half_of_the_first_data_is_made_anew(tmp_path: Path) -> None:
    data, mark = tmp_path / "data", tmp_path / "data.unfinished"
    (data / "base").mkdir(parents=True)
    own = facts(data=str(data), bootstrap_marker=str(mark))
    whole, begun = Keys({"initialize": "7594"}), Keys({"initialize": ""})
    start.remove_interrupted_bootstrap(own, whole)
    assert data.exists(), "no mark: the data are whole"
    mark.touch()
    start.remove_interrupted_bootstrap(own, begun)
    assert (data.exists(), mark.exists(), begun.keys) == (False, False, {})
    mark.touch()
    start.remove_interrupted_bootstrap(own, whole)
    assert whole.keys == {"initialize": "7594"}, "another member has made the cluster since"


# The notes of a restore

BEGUN = RestoreRecord("latest", ("latest",), host="b", former_leader="a", former_timeline=4)
ENDED = replace(BEGUN, next_leader="b", accepted_at="2026-12-18T12:00:00+00:00")


def test_what_was_begun_comes_before_anything_new() -> None:
    assert recovery_target.list_restore_choices(facts(), "latest", BEGUN, []) == [BEGUN]
    assert recovery_target.list_restore_choices(facts(), "undo", BEGUN, []) == [replace(BEGUN, is_cancelled=True)]


def test_another_target_still_knows_who_led_before_the_first_try() -> None:
    (other,) = recovery_target.list_restore_choices(facts(), "2026-12-18T11:00:00+00:00", BEGUN, [])
    assert (other.host, other.former_leader, other.former_timeline) == ("b", "a", 4)
    assert other.target_args == ("time", "2026-12-18 11:00:00.000000+00")


def test_a_restore_that_has_ended_can_be_gone_on_with_or_done_again() -> None:
    first, second = recovery_target.list_restore_choices(facts(), "latest", None, [ENDED])
    assert first == ENDED
    assert "host" not in second.as_data()
    with pytest.raises(HostError, match="nothing to undo"):
        recovery_target.list_restore_choices(facts(), "undo", None, [])


def test_a_restore_is_accepted_once() -> None:
    keys = restore.build_acceptance_keys("b", BEGUN, {"ttl": 20}, [replace(ENDED, former_timeline=2)])
    assert json.loads(keys["restore"])["leads"] == "b"
    assert [each["before"] for each in json.loads(keys["restores"])] == [2, 4]
    assert restore.is_accepted(Keys(keys), BEGUN)
    assert not restore.is_accepted(Keys(keys), replace(BEGUN, former_timeline=5))


def test_a_restore_without_former_data_is_not_rolled_back() -> None:
    dcs = Keys({"restore": BEGUN.as_text()})
    said = restore.roll_back(facts(name="b"), dcs, replace(BEGUN, former_leader="", is_irreversible=True))
    assert "no member can lead with the former data" in said
    assert dcs.keys == {"restore": BEGUN.as_text()}


# Roles and parameters


def test_a_role_gets_what_it_lacks_and_its_password_is_never_said() -> None:
    role = roles.Role("app", "secret", "LOGIN", database="app")
    nothing = roles.Catalogue(is_replica=False, verifiers={}, database_owners={}, public_databases=[])
    made, owned = roles.plan_role_statements(role, nothing)
    assert made.startswith('CREATE ROLE "app" LOGIN PASSWORD \'SCRAM-SHA-256$4096:')
    assert "secret" not in made
    assert owned == 'CREATE DATABASE "app" OWNER "app"; REVOKE ALL ON DATABASE "app" FROM PUBLIC;'
    there = replace(
        nothing, verifiers={"app": roles.make_verifier("secret", b"salt")}, database_owners={"app": "postgres"}
    )
    assert roles.plan_role_statements(role, there) == [
        'ALTER DATABASE "app" OWNER TO "app"; REVOKE ALL ON DATABASE "app" FROM PUBLIC;'
    ]


def test_a_role_gets_and_loses_its_connection_limit() -> None:
    role = roles.Role("app", "secret", "LOGIN", connection_limit=160)
    there = roles.Catalogue(
        is_replica=False,
        verifiers={"app": roles.make_verifier("secret", b"salt")},
        database_owners={},
        public_databases=[],
    )
    assert roles.plan_role_statements(role, there) == ['ALTER ROLE "app" CONNECTION LIMIT 160;']
    assert roles.is_up_to_date([role], limited := replace(there, connection_limits={"app": 160}))
    assert not roles.is_up_to_date([replace(role, connection_limit=-1)], limited)


def test_parameters_are_tried_as_all_files_have_them(tmp_path: Path) -> None:
    for name, own in (("dynamic", {"jit": "on", "port": "1"}), ("restart", {"port": "2"})):
        (tmp_path / name).write_text(json.dumps({"postgresql": {"parameters": own}}))
    assert read_parameters([str(tmp_path / "dynamic"), str(tmp_path / "restart")]) == {"jit": "on", "port": "2"}
    assert quote_value(r"it's \n") == r"'it''s \\n'"
