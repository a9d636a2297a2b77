"""A design as plain text: zones as boxes, hosts with their members, and who may connect to whom."""

from collections.abc import Iterable, Sequence
from math import isinf

from holdfast.design.design import Design
from holdfast.model.component import Flow
from holdfast.model.grouping import grouped
from holdfast.model.spec import Host, Promises
from holdfast.views.picture import Link, entrances, links, rows, system_components
from holdfast.views.text import counted, hosts_in_words, in_rows, listed, unique

WIDTH = 100
_GAP = 2


def topology_text(design: Design, width: int = WIDTH) -> str:
    """Return the picture as lines of text no wider than ``width`` as far as names allow."""
    order = rows(design)
    boxes = [_zone(design, zone, order) for zone in zones(design)]
    parts = [
        [_title(design), f"promised: {promise_words(design.spec.promises)}"],
        _edge(design),
        [line for row in in_rows(boxes, lambda box: len(box[0]), width, _GAP) for line in _joined(row)],
        _section("Connections between machines", _flow_table(design)),
        _section("On the same machine", _local_table(design)),
    ]
    return "\n\n".join("\n".join(lines) for lines in parts if lines) + "\n"


def _section(title: str, lines: list[str]) -> list[str]:
    return [title, *lines] if lines else []


def _title(design: Design) -> str:
    members = counted(len(design.members), "member")
    return f"{design.spec.name}: {members} on {spread_words(design)} (design {design.name})"


def spread_words(design: Design) -> str:
    """Return how many hosts there are, and in how many zones if the file names any."""
    hosts = counted(len(design.spec.hosts), "host")
    named = any(host.zone != host.name for host in design.spec.hosts)
    return f"{hosts} in {counted(len(zones(design)), 'zone')}" if named else hosts


def promise_words(promises: Promises) -> str:
    """Return the promises in one line: ``writes back within 30 s, loss of at most 5 s (maximum availability)``."""
    bounded = f"loss of at most {promises.rpo_s:g} s" if promises.rpo_s else "no loss of acknowledged writes"
    loss = "loss unbounded" if isinf(promises.rpo_s) else bounded
    return f"writes back within {promises.rto_s:g} s, {loss} (maximum {promises.durability.value})"


def zones(design: Design) -> tuple[str, ...]:
    """Return the failure domains, sorted."""
    return tuple(sorted({host.zone for host in design.spec.hosts}))


def hosts_in(design: Design, zone: str) -> tuple[Host, ...]:
    """Return the hosts of a failure domain."""
    return tuple(host for host in design.spec.hosts if host.zone == zone)


def _edge(design: Design) -> list[str]:
    doors = entrances(design)
    if not doors:
        return []
    names, hosts = unique(each.component for each in doors), unique(each.host for each in doors)
    way = f" ──▶ {design.spec.entry.vip} (floating)" if design.spec.entry.vip else ""
    return [f"clients{way} ──▶ {', '.join(names)} on {listed(hosts)}"]


def _zone(design: Design, zone: str, order: tuple[str, ...]) -> list[str]:
    """Return one box: the zone's name in its upper edge, its hosts below each other."""
    body: list[str] = []
    for host in hosts_in(design, zone):
        body += ([""] if body else []) + _host(design, host, order)
    inner = max(len(zone) + 2, *(len(line) for line in body))
    top = f"┌─ {zone} {'─' * (inner - len(zone) - 1)}┐"
    return [top, *(f"│ {line:<{inner}} │" for line in body), f"└{'─' * (inner + 2)}┘"]


def _host(design: Design, host: Host, order: tuple[str, ...]) -> list[str]:
    own = {member.component for member in design.on(host.name)}
    above = [f"  {name}" for name in order if name in own]
    system = [name for name in system_components(design) if name in own]
    return [f"{host.name}  {host.address}", *above, *([f"  ({', '.join(system)})"] if system else [])]


def _joined(boxes: Sequence[list[str]]) -> list[str]:
    height = max(len(box) for box in boxes)
    padded = [box + [" " * len(box[0])] * (height - len(box)) for box in boxes]
    return [(" " * _GAP).join(cells).rstrip() for cells in zip(*padded, strict=True)]


def _table(lines: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(len(cell) for cell in column) for column in zip(*lines, strict=True)]
    return [
        "  " + "  ".join(f"{cell:<{width}}" for cell, width in zip(line, widths, strict=True)).rstrip()
        for line in lines
    ]


def _flow_table(design: Design) -> list[str]:
    reasons = grouped((flow.reason, flow) for flow in design.flows)
    return _table([_flow_line(design, reason, found) for reason, found in reasons.items()])


def _flow_line(design: Design, reason: str, flows: Iterable[Flow]) -> tuple[str, str, str]:
    found, every = tuple(flows), [host.name for host in design.spec.hosts]
    ports = ", ".join(map(str, sorted({flow.port for flow in found})))
    sources = {flow.source for flow in found}
    targets = hosts_in_words((flow.target for flow in found), every)
    outside = ", ".join(found[0].networks) or "anywhere"
    way = f"{outside if '' in sources else hosts_in_words(sources, every)} ──▶ {targets}"
    return f"{found[0].protocol} {ports}", reason, way


def _local_table(design: Design) -> list[str]:
    found = grouped((_local_words(link), link.client.host) for link in links(design) if link.here)
    every = [host.name for host in design.spec.hosts]
    return _table([(*words, hosts_in_words(hosts, every)) for words, hosts in found.items()])


def _local_words(link: Link) -> tuple[str, str]:
    ports = ", ".join(map(str, link.ports))
    return f"port {ports}", f"{link.client.component} uses {link.kind} of {link.server.component}"
