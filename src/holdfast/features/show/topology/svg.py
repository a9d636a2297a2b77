"""A design as a self-contained SVG picture, for light and dark themes, optionally coloured by a status.

`layout.py` places the boxes, and `cli/documents/palette.py` explains the CSS classes. The literal numbers in this
module are offsets, corner radii and mean character widths, all in pixels.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from itertools import groupby

from holdfast.cli.documents.palette import HUE_COUNT, SYMBOL_PATHS, css
from holdfast.cli.documents.svg_elements import Box, group, path, rect, tag, text, truncate, xml
from holdfast.common.grouping import group_by_key
from holdfast.common.text import counted, format_list, unique
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design
from holdfast.core.status import judgement
from holdfast.core.status.status import Status
from holdfast.features.show.topology.curves import AttachmentPoints, curve_path, drawable_links, peer_path
from holdfast.features.show.topology.layout import (
    BOX_HEIGHT,
    LABELS_WIDTH,
    LEGEND_HEIGHT,
    MARGIN,
    PictureLayout,
    lay_out,
)
from holdfast.features.show.topology.picture import (
    collect_links,
    find_public_members,
    offered_ports,
    peer_reasons,
    row_label,
)
from holdfast.features.show.topology.text import format_promises, format_spread

_LABEL_LINE_HEIGHT = 15
# The mean width of a character in a badge or in the legend.
_SMALL_CHAR_WIDTH = 6.6
_FAILED_STATES = (State.DOWN, State.UNKNOWN)
_HEALTH_STATE: Mapping[str, State] = {
    judgement.HEALTHY: State.OK,
    judgement.DEGRADED: State.DEGRADED,
    judgement.DOWN: State.DOWN,
    judgement.UNSAFE: State.DOWN,
    judgement.UNKNOWN: State.UNKNOWN,
}


def topology_svg(design: Design, status: Status | None = None) -> str:
    """Return the picture of a design as an SVG document. With ``status``, the picture shows each member's state."""
    layout = lay_out(design)
    readings = dict(status.members) if status else {}
    return _make_document(
        design, layout, [*_draw_heading(design, layout, status), *_draw_body(design, layout, status, readings)]
    )


def topology_template(design: Design) -> str:
    """Return the picture without its heading, for a web page that fills in the status.

    Members and hosts carry their names in data attributes, and the legend has every state symbol. The heading is
    omitted because it contains the design's hash, which changes with every release.
    """
    layout = lay_out(design)
    placeholder_readings = dict.fromkeys(design.members, Reading(State.STARTING))
    return _make_document(
        design, layout, _draw_body(design, layout, None, placeholder_readings), top=layout.entry_point.y - MARGIN
    )


def _draw_body(
    design: Design, layout: PictureLayout, status: Status | None, readings: Mapping[Member, Reading]
) -> Iterable[str]:
    """Yield all elements below the heading."""
    vip_holder = status.vip_holder if status else ""
    yield from (_draw_zone(name, box) for name, box in layout.zones.items())
    yield from _draw_row_labels(design, layout)
    yield from _draw_entry_point(design, layout, status)
    for host, box in layout.cards.items():
        yield _draw_host(design, host, box, _failed_host_state(host, readings), holds_vip=host == vip_holder)
    yield from _draw_peer_links(design, layout)
    yield from _draw_links(design, layout, readings)
    yield from (_draw_member(design, layout, member, readings.get(member)) for member in layout.boxes)
    yield from (_draw_chip(member, box, readings.get(member)) for member, box in layout.chips.items())
    yield from _draw_legend(layout, shows_states=bool(readings))


def _make_document(design: Design, layout: PictureLayout, parts: Iterable[str], top: float = 0) -> str:
    """Wrap ``parts`` in an SVG document. A nonzero ``top`` crops the heading's area, and omits the design's name."""
    width, height = f"{layout.width:g}", f"{layout.height - top:g}"
    title = xml(f"Topology of {design.spec.name}")
    hosts = counted(len(design.spec.hosts), "host")
    design_suffix = "" if top else f", design {design.name}"
    description = xml(f"{counted(len(design.members), 'member')} on {hosts}{design_suffix}")
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" class="holdfast" role="img" aria-label="{title}" '
        f'width="{width}" height="{height}" viewBox="0 {top:g} {width} {height}">',
        f"<title>{title}</title><desc>{description}</desc>",
        f"<style>{css()}</style>",
        rect(Box(0, 0, layout.width, layout.height), "page", 0),
        *parts,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def _draw_heading(design: Design, layout: PictureLayout, status: Status | None) -> Iterable[str]:
    members = counted(len(design.members), "member")
    yield text(MARGIN, 44, design.spec.name, "title")
    yield text(MARGIN, 66, f"{members} on {format_spread(design)} · design {design.name}", "sub")
    yield text(MARGIN, 84, f"promised: {format_promises(design.spec.promises)}", "sub")
    if status:
        yield _draw_health(layout, status)
        yield text(MARGIN, 106, truncate("; ".join(status.violations), 110), "alarm")


def _draw_health(layout: PictureLayout, status: Status) -> str:
    caption = status.health.upper()
    pill_width = 40 + 9 * len(caption)
    pill = Box(layout.width - MARGIN - pill_width, 24, pill_width, 30)
    shape = rect(pill, f"pill {_HEALTH_STATE[status.health]}", 15)
    return shape + text(pill.centre_x, pill.y + 19.5, caption, "pill-name", "middle")


def _draw_zone(name: str, box: Box) -> str:
    return group(
        rect(box, "zone", 16),
        text(box.x + 16, box.y + 22, truncate(name, 24), "zone-name"),
        title=f"zone {name}",
    )


def _draw_row_labels(design: Design, layout: PictureLayout) -> Iterable[str]:
    """Yield the labels to the left of the rows. Adjacent rows of one layer share a label."""
    for label_words, components in groupby(layout.rows, key=partial(row_label, design)):
        row_tops = [layout.rows[component] for component in components]
        top, bottom = row_tops[0], row_tops[-1] + BOX_HEIGHT
        # Each word gets its own line, and the lines are centred vertically on the rows.
        first_y = (top + bottom) / 2 + 4 - _LABEL_LINE_HEIGHT * (len(label_words) - 1) / 2
        lines = [
            text(MARGIN, first_y + _LABEL_LINE_HEIGHT * index, truncate(word, 12), "label")
            for index, word in enumerate(label_words)
        ]
        if lines:
            yield "".join(lines) + path(f"M{MARGIN + LABELS_WIDTH - 12:g} {top:g}V{bottom:g}", "bracket")


def _draw_entry_point(design: Design, layout: PictureLayout, status: Status | None) -> Iterable[str]:
    """Yield the box for the address at which visitors arrive, and an arrow from it to each public host."""
    public_members = find_public_members(design)
    if not public_members:
        return
    box = layout.entry_point
    holder = status.vip_holder if status else ""
    # The arrow to the holder of the floating address is drawn last, so that it lies on top.
    for host in sorted(unique(member.host for member in public_members), key=lambda name: name == holder):
        yield _draw_entry_arrow(box, layout.cards[host], host, holds_vip=host == holder)
    offers = (offer for member in public_members for offer in design.declarations[member].offers if offer.public)
    ports_by_kind = group_by_key(dict.fromkeys((offer.kind, offer.port) for offer in offers))
    port_summary = "; ".join(
        f"{kind}: port {format_list([str(port) for port in sorted(ports)])}" for kind, ports in ports_by_kind.items()
    )
    yield group(
        rect(box, "door", 25),
        text(box.centre_x, box.y + 22, design.spec.edge.vip or "clients", "door-name", "middle"),
        text(box.centre_x, box.y + 39, _entry_caption(design, status), "door-note detail", "middle"),
        title=f"everybody may reach {port_summary}",
    )


def _entry_caption(design: Design, status: Status | None) -> str:
    if not design.spec.edge.vip:
        return "no floating address"
    if not status:
        return "floating address"
    return f"floating address, on {truncate(status.vip_holder, 14) or 'no host'}"


def _draw_entry_arrow(entry_box: Box, host_box: Box, host: str, holds_vip: bool) -> str:
    x1, y1, x2, y2 = entry_box.centre_x, entry_box.bottom, host_box.centre_x, host_box.y
    bend = (y2 - y1) / 2
    line = f"M{x1:g} {y1:g}C{x1:g} {y1 + bend:g} {x2:g} {y2 - bend - 8:g} {x2:g} {y2 - 8:g}"
    head = f"M{x2 - 5:g} {y2 - 9:g}h10l-5 8z"
    return path(line, "way held" if holds_vip else "way", f"clients reach {host}") + path(head, "arrow")


def _failed_host_state(host: str, readings: Mapping[Member, Reading]) -> State | None:
    """If all members of a host are down or unknown, return the state of the first member. Otherwise return None."""
    states = [reading.state for member, reading in readings.items() if member.host == host]
    return states[0] if states and all(state in _FAILED_STATES for state in states) else None


def _draw_host(design: Design, host: str, box: Box, failed_state: State | None, holds_vip: bool) -> str:
    address, zone = design.spec.host(host).address, design.spec.host(host).zone
    badge = _draw_badge(box.right - 18, box.y + 15, "VIP") if holds_vip else ""
    if failed_state:
        badge = _draw_badge(box.right - 18, box.y + 15, failed_state.value, f"pill {failed_state}")
    return group(
        rect(box, "card holder" if holds_vip else "card", 12),
        text(box.x + 18, box.y + 27, truncate(host, 12 if holds_vip or failed_state else 17), "host"),
        text(box.x + 18, box.y + 45, address, "address"),
        badge,
        title=f"{host}, {address}, zone {zone}",
        data_host=xml(host),
    )


def _draw_badge(right: float, y: float, caption: str, class_: str = "badge") -> str:
    caption_width = _SMALL_CHAR_WIDTH * len(caption)
    box = Box(right - 14 - caption_width, y, 14 + caption_width, 16)
    return rect(box, class_, 8) + text(box.centre_x, y + 11.8, caption, "badge-name", "middle")


def _draw_peer_links(design: Design, layout: PictureLayout) -> Iterable[str]:
    for component in layout.rows:
        reasons = peer_reasons(design, component)
        hosts = [member.host for member in design.members_of(component)]
        if reasons and len(hosts) > 1:
            title = f"{component} among themselves: {', '.join(reasons)}"
            yield path(peer_path(layout, component, hosts), "peer", title)


def _draw_links(design: Design, layout: PictureLayout, readings: Mapping[Member, Reading]) -> Iterable[str]:
    drawn_links = drawable_links(layout, collect_links(design))
    points = AttachmentPoints(layout, drawn_links)
    failed_members = {member for member, reading in readings.items() if reading.state in _FAILED_STATES}
    links_by_pair = group_by_key(((link.client, link.server), link) for link in drawn_links)
    for (client, server), pair_links in links_by_pair.items():
        classes = ["tie", _hue_class(layout, server.component)]
        if client.host == server.host:
            classes.append("here")
        if failed_members & {client, server}:
            classes.append("off")
        yield path(
            curve_path(points, pair_links[0]), " ".join(classes), "; ".join(link.sentence for link in pair_links)
        )
    # A dot marks each point at which links arrive at a server.
    link_ends = unique((points.end_point(link), link.server.component) for link in drawn_links)
    for (x, y), component in link_ends:
        yield tag("circle", cx=x, cy=y, r=2.6, class_=f"port {_hue_class(layout, component)}")


def _hue_class(layout: PictureLayout, component: str) -> str:
    return f"h{layout.row_of(component) % HUE_COUNT}"


def _draw_member(design: Design, layout: PictureLayout, member: Member, reading: Reading | None) -> str:
    box = layout.boxes[member]
    state_class = f" {reading.state_label}" if reading else ""
    stripe = Box(box.x + 5, box.y + 8, 4, box.height - 16)
    detail = _draw_detail(design, member, box, reading)
    return group(
        rect(box, f"box{state_class}", 9),
        rect(stripe, f"stripe {_hue_class(layout, member.component)}", 2),
        text(box.x + 18, box.y + (19.5 if detail else 27.5), truncate(member.component, 14), "name"),
        detail,
        _draw_reading_symbol(box.right - 16, box.y + 15.5, reading),
        title=_member_tooltip(member, reading),
        data_member=xml(member.name),
    )


def _draw_detail(design: Design, member: Member, box: Box, reading: Reading | None) -> str:
    """Return the second line of a member's box, which shows the member's role.

    For a member without a role, the line shows its state if that is not OK, and its ports otherwise.
    """
    role = reading.role if reading else ""
    if role in design.components[member.component].leading.roles:
        return _draw_badge(box.x + 32 + _SMALL_CHAR_WIDTH * len(role), box.y + 25, role)
    bad_state = reading.state.value if reading and reading.state is not State.OK else ""
    label = role or bad_state or _format_ports(design, member)
    return text(box.x + 18, box.y + 36, truncate(label, 20), "detail") if label else ""


def _format_ports(design: Design, member: Member) -> str:
    ports_by_kind = offered_ports(design, member.component)
    return ", ".join(f":{port}" for port in sorted({port for numbers in ports_by_kind.values() for port in numbers}))


def _member_tooltip(member: Member, reading: Reading | None) -> str:
    if reading is None:
        return member.name
    role_suffix = f", {reading.role}" if reading.role else ""
    reason_suffix = f": {reading.reason}" if reading.reason else ""
    return f"{member.name}, {reading.state_label}{role_suffix}{reason_suffix}"


def _draw_reading_symbol(x: float, y: float, reading: Reading | None) -> str:
    return _draw_state_symbol(x, y, reading.state) if reading and reading.available else ""


def _draw_state_symbol(x: float, y: float, state: State) -> str:
    transform = f"translate({x:g} {y:g})"
    return tag("path", d=SYMBOL_PATHS[state], transform=transform, fill_rule="evenodd", class_=f"sign {state}")


def _draw_chip(member: Member, box: Box, reading: Reading | None) -> str:
    """Draw a member as a chip: a small rounded label. Chips are used for the components that run on every host."""
    state_class = f" {reading.state_label}" if reading else ""
    return group(
        rect(box, f"chip{state_class}", box.height / 2),
        text(box.centre_x + (6 if reading else 0), box.y + 15, member.component, "chip-name", "middle"),
        _draw_reading_symbol(box.x + 11, box.y + 11, reading),
        title=_member_tooltip(member, reading),
        data_member=xml(member.name),
    )


def _draw_legend(layout: PictureLayout, shows_states: bool) -> Iterable[str]:
    y = layout.height - LEGEND_HEIGHT / 2 + 4
    x = float(MARGIN)
    for label, css_classes in (("uses", "tie h0 here"), ("on another host", "tie h0"), ("peers", "peer")):
        yield path(f"M{x:g} {y - 4:g}h26", css_classes) + text(x + 33, y, label, "small")
        x += 54 + _SMALL_CHAR_WIDTH * len(label)
    if not shows_states:
        return
    for state in State:
        yield _draw_state_symbol(x + 6, y - 4, state) + text(x + 17, y, state.value, "small")
        x += 38 + _SMALL_CHAR_WIDTH * len(state.value)
