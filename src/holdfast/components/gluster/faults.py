"""What only this engine can suffer: too few copies to decide."""

from holdfast.components.gluster.build import SERVER
from holdfast.components.gluster.spec import MAJORITY
from holdfast.components.injections import keep_down
from holdfast.model.component import Context
from holdfast.model.fault import Fault, Hypervisor, Injection, Targets


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the fault of this engine."""
    keepers = contexts[0].layer.hosts if contexts else ()

    def injections(_targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        return tuple(keep_down(host, SERVER) for host in keepers[:MAJORITY])

    return (
        Fault(
            "gluster-majority-down",
            "kill two of the three copies of shared files and keep them from starting",
            "everyone",
            "nobody can read or write shared files until one is back; no file gets two versions",
            "two of the three copies of shared files are down: the last one neither reads nor writes",
            injections,
            is_drill=True,
        ),
    )
