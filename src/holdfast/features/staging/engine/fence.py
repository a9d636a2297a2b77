"""Build the *fence*, which keeps a staging copy from reaching other services, and the *openings* in it.

The rules are not in the firewall's table for outgoing traffic. That one is missing for a moment after a flush, and an
apply removes a copy from it long before it stops the copy.
"""

from collections.abc import Iterator
from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.egress import connection_mark
from holdfast.core.contract.parts import Effect, File, Package, Part, running_unit
from holdfast.core.contract.templates import render
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.openings import NFT, OPENING_SET, UPDATE_GROUP, Opening


def fence_parts(context: Context) -> Iterator[Part]:
    """Yield the fence's rules and its unit, and the rules of each opening."""
    names, spec = StagingNames(context.layer), context.spec
    render_template = partial(render, __package__, names=names, nft=NFT, mark=connection_mark(names.user))
    (allowed,) = (each for each in context.egress.allowed if each.untrusted.user.name == names.user)
    tunnel_ports = sorted({flow.port for flow in context.flows if flow.outside and flow.protocol == "udp"})
    rules = render_template(
        "fence.nft.j2", own_ports=allowed.own_ports, endpoints=allowed.endpoints, tunnel_ports=tunnel_ports
    )
    yield Package("nftables")
    yield File(names.config_path("fence.nft"), rules, unit=names.fence_unit, effect=Effect.RESTART)

    addresses = {spec.edge.vip, *(address for host in spec.hosts for address in (host.address, host.public))}
    for opening in Opening:
        opening_rules = render_template(
            "opening.nft.j2",
            table=names.opening_table(opening),
            set_name=OPENING_SET,
            is_for_update=opening is Opening.UPDATE,
            update_group=UPDATE_GROUP,
            cluster_addresses=sorted(filter(None, addresses)),
        )
        yield File(names.opening_file(opening), opening_rules)

    script = render_template("fence.sh.j2", opening_tables=[names.opening_table(opening) for opening in Opening])
    yield File(names.program_path("fence"), script, mode=0o755)
    yield from running_unit(names.fence_unit, render_template("fence.service.j2"))
