"""An empty server for a dead one: when it is refused, and whose SSH host key is believed."""

import json
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.errors import UsageError
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.task import Task
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.status.status import replacement_obstacles
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.files.gluster import component as gluster
from holdfast.engines.files.gluster.readings import read_folder
from holdfast.features.replace.rebuild import find_member, plan_rebuild
from holdfast.features.replace.steps import accept_host_key
from holdfast.ssh.client import HostKey
from holdfast.ssh.connection import Address
from holdfast.ssh.known_keys import KnownKeys
from tests.support.cluster_files import example_design
from tests.support.probing import http_answer
from tests.support.project import COMPONENTS

ROLES = {"etcd": ("leader", "follower"), "postgres": ("leader", "replica"), "valkey": ("primary", "replica")}


@pytest.fixture(scope="module")
def design() -> Design:
    return example_design()


def readings(design: Design, leads: str = "a", down: tuple[str, ...] = ("c",)) -> dict[Member, Reading]:
    """Return what every member says while ``leads`` leads everything and some hosts are down."""

    def one(member: Member) -> Reading:
        first, other = ROLES.get(member.component, ("", ""))
        role = first if member.host == leads else other
        return Reading(State.DOWN) if member.host in down else Reading(State.OK, role)

    return {member: one(member) for member in design.members}


def test_a_dead_server_is_replaced_while_the_others_are_well(design: Design) -> None:
    assert replacement_obstacles(design, "c", readings(design)) == ()


def test_no_server_is_replaced_while_a_quorum_would_be_lost(design: Design) -> None:
    found = " ".join(replacement_obstacles(design, "c", readings(design, down=("b", "c"))))
    assert "etcd@c: 2 other members must be healthy to admit a new one" in found
    assert "valkey@c: 2 other sentinels must agree" in found
    assert "postgres@c" not in found


def test_the_last_copy_of_data_is_not_given_up(design: Design) -> None:
    found = " ".join(replacement_obstacles(design, "c", readings(design, leads="c")))
    assert "postgres@c: no other member leads" in found
    assert "valkey@c: no other member is the primary" in found


def test_a_host_of_a_standby_site_is_replaced(design: Design) -> None:
    standby = readings(design) | {Member("postgres", "a"): Reading(State.OK, "standby leader")}
    assert replacement_obstacles(design, "c", standby) == ()


@pytest.mark.parametrize(("reached", "is_refused"), [("abc", False), ("bc", True)])
def test_a_replacement_goes_on_while_its_brick_is_healed(reached: str, is_refused: bool) -> None:
    said = {"mounted": True, "copies": {host: host in reached for host in "abc"}, "waiting": 9, "paused": True}
    others = {Member("gluster", "a"): read_folder(Output(0, json.dumps(said)), "a")}
    assert bool(gluster.leading.irreplaceable_reason(others)) is is_refused


def rebuild_steps(design: Design, host: str, corrupt: str, down: tuple[str, ...] = ()) -> list[str]:
    """Return the first word of each step that rebuilds a database member, while host a leads."""
    current = readings(design, down=down)
    for member in (Member("postgres", name) for name in corrupt):
        current[member] = Reading(State.DEGRADED, current[member].role, warnings={Code.DATA_CORRUPT: "a bad page"})
    operation = plan_rebuild(design, find_member(design, "database", host), current)
    return [step.description.split()[0] for step in operation.steps if isinstance(step, Task)]


def test_only_a_leader_switches_over_before_it_is_rebuilt(design: Design) -> None:
    assert rebuild_steps(design, "a", corrupt="a") == ["switchover:", "rebuild"]
    assert rebuild_steps(design, "b", corrupt="bc") == ["rebuild"]


def test_no_member_is_rebuilt_from_a_corrupt_or_absent_one(design: Design) -> None:
    with pytest.raises(RunError, match="no other member has a healthy copy"):
        rebuild_steps(design, "a", corrupt="ab", down=("c",))
    with pytest.raises(RunError, match="postgres@a is corrupt"):
        rebuild_steps(design, "b", corrupt="ab")


def test_a_layer_without_data_names_those_that_can_be_rebuilt(design: Design) -> None:
    with pytest.raises(UsageError, match="the layers that do: database"):
        find_member(design, "edge", "a")


@pytest.mark.parametrize(("is_alone", "state"), [(False, State.DEGRADED), (True, State.OK)])
def test_no_gate_waits_for_a_corrupt_member_that_cannot_be_rebuilt(is_alone: bool, state: State) -> None:
    def read_sample(engine: str, name: str) -> Any:
        return json.loads((COMPONENTS[engine] / "samples" / f"{name}.json").read_text())

    writer = json.loads(read_sample("galera", "member-writer")["body"]) | {"corrupt": "a bad page"}
    for reading in (
        read_postgres(read_sample("postgres", "postgres-corrupt"), is_only_member=is_alone),
        read_member(http_answer(json.dumps(writer)), is_alone=is_alone),
    ):
        assert reading.state is state
        assert Code.DATA_CORRUPT in reading.warnings


OLD, NEW = HostKey("ssh-ed25519 AAAAold", "SHA256:old"), HostKey("ssh-ed25519 AAAAnew", "SHA256:new")


def test_a_new_host_key_is_believed_only_when_it_was_given(tmp_path: Path) -> None:
    where = Address("c", "10.0.0.3", 22, "root", None, tmp_path / "known_hosts.json")
    known = KnownKeys(where.known_keys_file)
    assert known.accepts(where.address, OLD.line)
    with pytest.raises(RunError, match="add --host-key SHA256:new"):
        accept_host_key(where, NEW, [], yes=True)
    with pytest.raises(RunError, match=r"shows the SSH host key SHA256:new, not SHA256:other"):
        accept_host_key(where, NEW, ["SHA256:other"], yes=True)
    assert known.accepts(where.address, OLD.line)
    accept_host_key(where, NEW, ["SHA256:other", NEW.fingerprint], yes=True)
    assert known.accepts(where.address, NEW.line)
    assert not known.accepts(where.address, OLD.line)
    # A second run after an interruption asks nobody.
    accept_host_key(where, NEW, [], yes=True)


def test_a_pinned_host_key_is_changed_in_the_file_only(tmp_path: Path) -> None:
    where = Address("c", "10.0.0.3", 22, "root", None, tmp_path / "known_hosts.json", host_key=OLD.fingerprint)
    with pytest.raises(RunError, match=r"write it into hosts\.c\.host_key"):
        accept_host_key(where, NEW, [NEW.fingerprint], yes=True)
    accept_host_key(where, OLD, [], yes=True)
