"""What a planned switchover of each database and cache costs the applications that use it."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.common.text import format_list
from holdfast.core.design.design import Design


@dataclass(frozen=True, slots=True)
class SwitchoverCost:
    """The ``cost`` that an ``application`` without retry code pays for a switchover of ``layer``."""

    application: str
    layer: str
    cost: str


def list_switchover_costs(design: Design) -> Iterator[SwitchoverCost]:
    """Yield the cost for each application, and each of its layers that has a second host to switch to."""
    for application in design.spec.of_kind("app"):
        client = design.context_of(design.member_name_for(application.name))
        for name in dict.fromkeys(binding.server.component for binding in client.bindings):
            layer, describe_cost = design.context_of(name).layer, design.components[name].leading.describe_cost
            if describe_cost and len(layer.hosts) > 1:
                yield SwitchoverCost(application.name, layer.name_in_file, describe_cost(client))


def describe_switchover_costs(costs: Iterable[SwitchoverCost]) -> Iterator[str]:
    """Yield one sentence for all applications that have the same cost."""
    groups = group_by_key(((entry.layer, entry.cost), entry.application) for entry in costs)
    for (layer, cost), applications in groups.items():
        yield f"a switchover of {layer}, for {format_list(applications)}: {cost}"
