"""Plans of labs that imitate a provider."""

from dataclasses import replace
from typing import Any

from holdfast.testing.lab.plan import LabPlan, MachinePlan, Topology

A, B = MachinePlan("a", "10.0.1.11", "198.51.100.11"), MachinePlan("b", "10.0.2.12", "198.51.100.12")
VIP = "198.51.100.100"


def a_plan(kind: Topology, **changes: Any) -> LabPlan:
    return replace(LabPlan("shop", "10.0.0.0/16", (A, B), (), "", (VIP,), topology=kind), **changes)
