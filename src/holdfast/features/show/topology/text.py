"""A design as plain text: zones as boxes, hosts with their members, and the allowed connections."""

from collections.abc import Iterable, Iterator, Sequence
from math import isinf

from rich.text import Text

from holdfast.cli.page import columns
from holdfast.common.grouping import group_by_key
from holdfast.common.text import counted, format_hosts, format_list, unique, wrap_into_rows
from holdfast.config.options.promises import Promises
from holdfast.config.spec import Host
from holdfast.core.design.design import Design
from holdfast.features.show.topology.picture import (
    collect_links,
    find_public_members,
    row_components,
    system_components,
)

WIDTH = 100
_GAP = 2


def topology_text(design: Design, width: int = WIDTH) -> str:
    """Return the topology as text, no wider than ``width`` unless long names prevent that."""
    component_order = row_components(design)
    boxes = [_zone_box(design, zone, component_order) for zone in list_zones(design)]
    box_rows = wrap_into_rows(boxes, width_of=lambda box: len(box[0]), width=width, gap=_GAP)
    sections = [
        [_title(design), f"promised: {format_promises(design.spec.promises)}"],
        _entry_lines(design),
        [line for row in box_rows for line in _side_by_side(row)],
        _table("Connections between machines", _flow_rows(design)),
        _table("On the same machine", _local_rows(design)),
    ]
    return "\n\n".join("\n".join(lines) for lines in sections if lines) + "\n"


def _title(design: Design) -> str:
    members = counted(len(design.members), "member")
    return f"{design.spec.name}: {members} on {format_spread(design)} (design {design.name})"


def format_spread(design: Design) -> str:
    """Return text such as ``3 hosts in 2 zones``. The zones are omitted if the cluster file names none."""
    hosts = counted(len(design.spec.hosts), "host")
    has_named_zones = any(host.zone != host.name for host in design.spec.hosts)
    return f"{hosts} in {counted(len(list_zones(design)), 'zone')}" if has_named_zones else hosts


def format_promises(promises: Promises) -> str:
    """Return the promises in one line: ``writes resume within 30 s, loss of at most 5 s (maximum availability)``."""
    loss_limit = f"loss of at most {promises.rpo_s:g} s" if promises.rpo_s else "no loss of acknowledged writes"
    loss = "loss unbounded" if isinf(promises.rpo_s) else loss_limit
    return f"writes resume within {promises.rto_s:g} s, {loss} (maximum {promises.durability.value})"


def list_zones(design: Design) -> tuple[str, ...]:
    """Return the names of the zones (failure domains), sorted."""
    return tuple(sorted({host.zone for host in design.spec.hosts}))


def hosts_in(design: Design, zone: str) -> tuple[Host, ...]:
    """Return the hosts in a zone."""
    return tuple(host for host in design.spec.hosts if host.zone == zone)


def _entry_lines(design: Design) -> list[str]:
    public_members = find_public_members(design)
    if not public_members:
        return []
    names = unique(member.component for member in public_members)
    hosts = unique(member.host for member in public_members)
    vip_hop = f" ──▶ {design.spec.edge.vip} (floating)" if design.spec.edge.vip else ""
    return [f"clients{vip_hop} ──▶ {', '.join(names)} on {format_list(hosts)}"]


def _zone_box(design: Design, zone: str, component_order: tuple[str, ...]) -> list[str]:
    """Return the box of a zone, with its name in the top border and its hosts stacked inside."""
    body: list[str] = []
    for host in hosts_in(design, zone):
        if body:
            body.append("")
        body += _host_lines(design, host, component_order)
    inner_width = max(len(zone) + 2, *(len(line) for line in body))
    top = f"┌─ {zone} {'─' * (inner_width - len(zone) - 1)}┐"
    return [top, *(f"│ {line:<{inner_width}} │" for line in body), f"└{'─' * (inner_width + 2)}┘"]


def _host_lines(design: Design, host: Host, component_order: tuple[str, ...]) -> list[str]:
    components = {member.component for member in design.members_on(host.name)}
    lines = [f"{host.name}  {host.address}", *(f"  {name}" for name in component_order if name in components)]
    if system_names := [name for name in system_components(design) if name in components]:
        lines.append(f"  ({', '.join(system_names)})")
    return lines


def _side_by_side(boxes: Sequence[list[str]]) -> list[str]:
    height = max(len(box) for box in boxes)
    padded = [box + [" " * len(box[0])] * (height - len(box)) for box in boxes]
    return [(" " * _GAP).join(cells).rstrip() for cells in zip(*padded, strict=True)]


def _table(title: str, rows: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of a table with its title, or no lines if there are no rows."""
    lines = [line.text.plain for line in columns(([Text(cell) for cell in row] for row in rows), indent=2)]
    return [title, *lines] if lines else []


def _flow_rows(design: Design) -> Iterator[tuple[str, str, str]]:
    """Yield the ports, the purpose and the direction of each kind of connection between machines."""
    all_hosts = [host.name for host in design.spec.hosts]
    for reason, flows in group_by_key((flow.reason, flow) for flow in design.flows).items():
        ports = ", ".join(map(str, sorted({flow.port for flow in flows})))
        sources = {flow.source for flow in flows}
        # The source "" stands for clients outside the cluster.
        if "" in sources:
            origin = ", ".join(flows[0].networks) or "anywhere"
        else:
            origin = format_hosts(sources, all_hosts)
        targets = format_hosts((flow.target for flow in flows), all_hosts)
        yield f"{flows[0].protocol} {ports}", reason, f"{origin} ──▶ {targets}"


def _local_rows(design: Design) -> Iterator[tuple[str, str, str]]:
    """Yield the ports, the purpose and the hosts of each kind of connection within one machine."""
    hosts_by_use = group_by_key(
        ((link.ports, f"{link.client.component} uses {link.kind} of {link.server.component}"), link.client.host)
        for link in collect_links(design)
        if link.same_host
    )
    all_hosts = [host.name for host in design.spec.hosts]
    for (ports, use), hosts in hosts_by_use.items():
        yield f"port {', '.join(map(str, ports))}", use, format_hosts(hosts, all_hosts)
