"""Fake members and servers of a Galera cluster."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from holdfast.core.contract.context import Context
from holdfast.core.contract.member import Member
from holdfast.engines.database.mariadb.service import facts
from holdfast.engines.database.mariadb.service.decision import READY, RUNS, decide
from holdfast.engines.database.mariadb.service.session import Session
from holdfast.engines.database.mariadb.service.state import MemberState
from holdfast.host.errors import HostError
from tests.support.cluster_files import build_design, cluster_file

ORDER = ("a", "b", "c")
WRITER = MemberState(RUNS, "writer", wsrep_state=4, members=("a", "b", "c"))
REPLICA = replace(WRITER, role="replica")
CLUSTER = "11111111-2222-3333-4444-555555555555"


def ready(position: int, without: tuple[str, ...] = ()) -> MemberState:
    return MemberState(READY, cluster=CLUSTER, position=position, lost_members=frozenset(without))


def starters(answers: Mapping[str, MemberState]) -> list[str]:
    """Those that start a cluster, if each member that is ready hears these answers."""
    own = (name for name in answers if answers[name].phase == READY)
    return [name for name in own if decide(name, ORDER, answers).action == "start"]


class Scripted(Session):
    """Answers a statement by the first key of ``script`` that it contains, and any other with no rows."""

    def __init__(self, script: dict[str, Sequence[str] | HostError]) -> None:
        super().__init__()
        self.script = script
        self.statements: list[str] = []

    def query(self, statement: str, timeout_s: float = 2.5) -> list[str]:
        self.statements.append(statement)
        answer = next((each for key, each in self.script.items() if key in statement), ())
        if isinstance(answer, HostError):
            raise answer
        return list(answer)

    def ran(self, *beginnings: str) -> list[str]:
        return [each for each in self.statements if each.startswith(beginnings)]


def member_a(folder: Path) -> facts.GaleraFacts:
    known: dict[str, Any] = dict.fromkeys(facts.GaleraFacts.__dataclass_fields__, "")
    known |= {
        name: folder / name for name in ("starting_file", "drain_file", "membership_file", "ended_histories_file")
    }
    return facts.GaleraFacts(**known | {"host": "a", "members": dict.fromkeys("abc", ""), "gtid_domain": 1})


def server(component: str = "Primary", writer: str = "a") -> Scripted:
    variables = {"wsrep_cluster_status": component, "wsrep_ready": "ON", "wsrep_local_state": "4"}
    return Scripted({"OBJECTAGG": [json.dumps(variables)], "SELECT name": [writer], "node_name": ["1/a", "2/b"]})


def context_on(host: str) -> Context:
    """The context of `galera@HOST`, in a cluster of the hosts a, b and c."""
    return build_design(cluster_file("database: {engine: galera}")).contexts[Member("galera", host)]
