"""A cluster of toy engines on fake machines, for tests of the runner."""

import asyncio
from pathlib import Path

from holdfast.common.event import Event
from holdfast.config.spec import Spec
from holdfast.core.cluster import Cluster
from holdfast.core.design.design import make_design
from holdfast.core.plan.plan import Plan
from holdfast.ssh.connection import Wire, WireError
from holdfast.state.vault import Vault
from tests.support.fake_machine import Machine
from tests.support.toy_engines import TOYS, spec


class Lab:
    """Three machines made of dicts and one cluster file."""

    def __init__(self, folder: Path) -> None:
        self.file = folder / "cluster.yaml"
        self.machines = {name: Machine(name) for name in "abc"}
        self.down: set[str] = set()
        self.told: list[str] = []
        self.toys = TOYS

    def roles(self, **roles: str) -> None:
        for host, role in roles.items():
            self.machines[host].probes[f"store@{host}/role"] = {"exit_code": 0, "stdout": role, "stderr": ""}

    def cluster(self, wanted: Spec | None = None, gate_timeout_s: float = 1.0) -> Cluster:
        async def connect(host: str) -> Wire:
            if host in self.down:
                raise WireError(f"{host}: no answer")
            return self.machines[host].wire()

        def tell(event: Event) -> None:
            self.told.append(event.text)

        design = make_design(wanted or spec(), self.toys)
        return Cluster(self.file, design, Vault.beside(self.file), connect, tell, gate_timeout_s)

    def plan(self, wanted: Spec | None = None) -> Plan:
        return asyncio.run(self.cluster(wanted).plan())

    def apply(self, wanted: Spec | None = None, plan: Plan | None = None) -> None:
        cluster = self.cluster(wanted)
        asyncio.run(cluster.apply(plan or asyncio.run(cluster.plan())))
