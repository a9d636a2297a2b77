"""Draw the servers and their main programs: the picture of `holdfast show topology`, reduced to fit a sheet of paper.

The full picture has a column per host, so twenty hosts are six pages wide. Here the cards wrap, and identical
servers share a card.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from holdfast.design.design import Design
from holdfast.model.grouping import group_by_key
from holdfast.model.member import Member
from holdfast.model.spec import Host
from holdfast.model.storage import repositories
from holdfast.views.picture import layer_of, offered_ports, row_components
from holdfast.views.picture_layout import CARD_GAP, CARD_WIDTH, ZONE_HEAD, ZONE_PAD, Box
from holdfast.views.picture_palette import HUES, css
from holdfast.views.svg_elements import group, path, rect, tag, text, tooltip, truncate
from holdfast.views.text import counted, format_list

COLUMNS = 3
DOOR_HEIGHT = 44
HEAD, PITCH, BOX_HEIGHT, GUTTER = 52, 28, 24, 8
WIDTH = COLUMNS * (CARD_WIDTH + CARD_GAP) - CARD_GAP + 2 * ZONE_PAD


class Program(NamedTuple):
    """A box on a card: a component and its role on that server."""

    name: str
    task: str


class Card(NamedTuple):
    """Servers that run the same main programs."""

    programs: tuple[Program, ...]
    hosts: Sequence[Host]


def servers_svg(design: Design) -> str:
    """Return the picture as SVG, with a frame for each site."""
    parts, bottom = [tooltip("The servers and their main programs"), tag("style", css())], -float(CARD_GAP)
    sites = zip(("Main site", "Standby site"), design.spec.sites, strict=False)
    frames = {f"{role} {site.name}": design.at(site.name) for role, site in sites} or {"The cluster": design}
    order = sorted(row_components(design), key=lambda name: not design.components[name].vital)
    for title, site in frames.items():
        frame, bottom = _draw_site(site, order, title, bottom + CARD_GAP)
        parts.append(frame)
    size = {"width": f"{WIDTH}", "viewBox": f"0 0 {WIDTH} {bottom:g}"}
    return (
        tag("svg", "\n".join(parts), xmlns="http://www.w3.org/2000/svg", class_="holdfast", role="img", **size) + "\n"
    )


def _draw_site(design: Design, order: Sequence[str], title: str, top: float) -> tuple[str, float]:
    """Return the SVG of a site's frame and cards, and the y coordinate of its bottom edge."""
    cards, parts, y = (
        _group_servers(design, order),
        list(_draw_entry_point(design, top)),
        top + DOOR_HEIGHT + ZONE_HEAD,
    )
    top += DOOR_HEIGHT
    for first in range(0, len(cards), COLUMNS):
        band = cards[first : first + COLUMNS]
        height = HEAD + max(len(card.programs) for card in band) * PITCH + GUTTER
        left = (WIDTH + CARD_GAP - len(band) * (CARD_WIDTH + CARD_GAP)) / 2
        for column, card in enumerate(band):
            box = Box(left + column * (CARD_WIDTH + CARD_GAP), y, CARD_WIDTH, height)
            parts.append(group(*_draw_card(card, box, order), title=", ".join(host.name for host in card.hosts)))
        y += height + ZONE_PAD
    heading = text(ZONE_PAD, top + 22, f"{title}: {counted(len(design.spec.hosts), 'server')}", "name")
    return group(rect(Box(0, top, WIDTH, y - top), "zone", 12), heading, *parts), y


def _draw_entry_point(design: Design, top: float) -> Iterator[str]:
    if not design.spec.of_kind("edge"):
        return
    entry, box = design.spec.entry, Box(WIDTH / 2 - 170, top, 340, 26)
    route = f"floating address {entry.vip}" if entry.vip else "your load balancer" if entry.balanced else ""
    caption = f"Visitors, via {route}" if route else "Visitors"
    standby = design.spec.site and design.spec.site.standby
    yield rect(box, "door", 13)
    yield text(box.middle, top + 17.5, "Visitors, after a switch" if standby else caption, "pill-name", "middle")
    yield path(f"M{box.middle - 1:g} {box.bottom:g}v9h-4l5 8l5-8h-4v-9z", "arrow")


def _group_servers(design: Design, order: Sequence[str]) -> list[Card]:
    members = (member for name in order for member in design.of(name))
    main = group_by_key(
        (member.host, Program(member.component, task)) for member in members if (task := _member_role(design, member))
    )
    host_programs = [(tuple(main.get(host.name, ())), host) for host in design.spec.hosts]
    if len(host_programs) <= COLUMNS:
        return [Card(programs, [host]) for programs, host in host_programs]
    return [Card(programs, hosts) for programs, hosts in group_by_key(host_programs).items()]


def _member_role(design: Design, member: Member) -> str:
    """Return a member's role in one word, or "" for agents that only collect or forward data."""
    component, kind = design.components[member.component], layer_of(design, member.component)
    offers = {offer.kind for offer in design.declarations[member].offers}
    if component.kind == "backup":
        repos = (repo for layer in design.spec.of_kind(kind) for repo in repositories(design.spec, layer))
        return kind if any(repo.host == member.host for repo in repos) else ""
    if kind == "files" and not any(member.host in layer.hosts for layer in design.spec.of_kind(kind)):
        return ""
    if not component.vital:
        return component.kind if offers == set(offered_ports(design, member.component)) else ""
    if kind == "dcs" or (kind in ("database", "cache") and offers.isdisjoint({"sql", "cache", "cache-shard"})):
        return "quorum"
    return kind or "balancer"


def _draw_card(card: Card, box: Box, order: Sequence[str]) -> Iterator[str]:
    first, *others = card.hosts
    name = counted(len(card.hosts), "server") if others else first.name
    subtitle = format_list([host.name for host in card.hosts], 3) if others else first.address
    yield rect(box, "card", 12)
    yield text(box.x + 12, box.y + 24, truncate(name, 17), "host")
    yield text(box.x + 12, box.y + 42, truncate(subtitle, 27), "address")
    for row, program in enumerate(card.programs):
        cell = Box(box.x + GUTTER, box.y + HEAD + row * PITCH, box.width - 2 * GUTTER, BOX_HEIGHT)
        yield rect(cell, "box", 6)
        yield rect(Box(cell.x + 4, cell.y + 5, 4, cell.height - 10), f"stripe h{order.index(program.name) % HUES}", 2)
        yield text(cell.x + 14, cell.y + 16.5, truncate(program.name, 19 - len(program.task)), "name")
        yield text(cell.right - 6, cell.y + 16.5, program.task, "detail", "end")
