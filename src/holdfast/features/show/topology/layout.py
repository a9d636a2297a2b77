"""The picture's layout: a row per component and a column per host, grouped by zone. Lengths are in pixels.

A host is drawn as a *card*. The card holds a *box* for each member, and below those a small *chip* for each member of
a system component. The *gutter* is the space between the boxes and the card's edge.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from holdfast.cli.documents.svg_elements import Box
from holdfast.common.text import wrap_into_rows
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.features.show.topology.picture import row_components, system_components
from holdfast.features.show.topology.text import hosts_in, list_zones

MARGIN = 32
LABELS_WIDTH = 104
BOX_WIDTH, BOX_HEIGHT = 140, 46
ROW_HEIGHT = 88
GUTTER = 26
CARD_WIDTH = BOX_WIDTH + 2 * GUTTER
CARD_GAP = 18
CARD_HEADER_HEIGHT = 64
ZONE_PADDING, ZONE_HEADER_HEIGHT, ZONE_GAP = 14, 34, 24
TITLE_HEIGHT, ENTRY_HEIGHT = 118, 104
ENTRY_BOX_WIDTH, ENTRY_BOX_HEIGHT = 224, 50
CHIP_HEIGHT, CHIP_GAP = 22, 5
CHIPS_WIDTH, CHIPS_MARGIN_TOP, CHIPS_MARGIN_BOTTOM = CARD_WIDTH - 12, 22, 10
LEGEND_HEIGHT = 56
MIN_WIDTH = 760


@dataclass(frozen=True)
class PictureLayout:
    """The picture's size and the positions of its elements.

    - ``rows``: for each component, the y coordinate of the top edge of its boxes. The topmost row comes first.
    - ``zones``, ``cards``: the frame of each zone and the card of each host, by name.
    - ``boxes``: the box of each member that does not belong to a system component.
    - ``chips``: the chip of each member of a system component.
    - ``entry_point``: the box at the top, which shows the address that visitors connect to.
    """

    width: float
    height: float
    rows: Mapping[str, float]
    zones: Mapping[str, Box]
    cards: Mapping[str, Box]
    boxes: Mapping[Member, Box]
    chips: Mapping[Member, Box]
    entry_point: Box

    def row_of(self, component: str) -> int:
        """Return the number of a component's row, from the top."""
        return list(self.rows).index(component)


def lay_out(design: Design) -> PictureLayout:
    """Compute the positions of all elements in a design's picture."""
    top = TITLE_HEIGHT + ENTRY_HEIGHT
    first_row_y = top + ZONE_HEADER_HEIGHT + CARD_HEADER_HEIGHT
    rows = {component: first_row_y + index * ROW_HEIGHT for index, component in enumerate(row_components(design))}
    last_row_bottom = first_row_y + (len(rows) - 1) * ROW_HEIGHT + BOX_HEIGHT
    chips_y = last_row_bottom + CHIPS_MARGIN_TOP
    chip_rows = wrap_into_rows(system_components(design), chip_width, CHIPS_WIDTH, CHIP_GAP)
    card_bottom = chips_y + len(chip_rows) * (CHIP_HEIGHT + CHIP_GAP) + CHIPS_MARGIN_BOTTOM
    card_height = card_bottom - (top + ZONE_HEADER_HEIGHT)
    zone_boxes, cards = _place_hosts(design, top, card_height)
    right_edge = max(zone.right for zone in zone_boxes.values())
    entry_x = (MARGIN + LABELS_WIDTH + right_edge - ENTRY_BOX_WIDTH) / 2
    member_boxes = {
        member: Box(cards[member.host].x + GUTTER, y, BOX_WIDTH, BOX_HEIGHT)
        for component, y in rows.items()
        for member in design.members_of(component)
    }
    return PictureLayout(
        width=max(right_edge + MARGIN, MIN_WIDTH),
        height=top + ZONE_HEADER_HEIGHT + card_height + ZONE_PADDING + LEGEND_HEIGHT,
        rows=rows,
        zones=zone_boxes,
        cards=cards,
        boxes=member_boxes,
        chips=_place_chips(design, chip_rows, cards, chips_y),
        entry_point=Box(entry_x, TITLE_HEIGHT, ENTRY_BOX_WIDTH, ENTRY_BOX_HEIGHT),
    )


def _place_hosts(design: Design, top: float, card_height: float) -> tuple[dict[str, Box], dict[str, Box]]:
    """Return the frame of each zone and the card of each host, by name."""
    zone_boxes: dict[str, Box] = {}
    cards: dict[str, Box] = {}
    x = float(MARGIN + LABELS_WIDTH)
    for zone in list_zones(design):
        hosts = hosts_in(design, zone)
        width = 2 * ZONE_PADDING + len(hosts) * (CARD_WIDTH + CARD_GAP) - CARD_GAP
        zone_boxes[zone] = Box(x, top, width, ZONE_HEADER_HEIGHT + card_height + ZONE_PADDING)
        for index, host in enumerate(hosts):
            left = x + ZONE_PADDING + index * (CARD_WIDTH + CARD_GAP)
            cards[host.name] = Box(left, top + ZONE_HEADER_HEIGHT, CARD_WIDTH, card_height)
        x += width + ZONE_GAP
    return zone_boxes, cards


def chip_width(name: str) -> float:
    """Return the width of the chip that displays ``name``: 25 px for the state symbol, and 6 px per letter."""
    return 25 + 6 * len(name)


def _place_chips(
    design: Design, chip_rows: Sequence[Sequence[str]], cards: Mapping[str, Box], top: float
) -> dict[Member, Box]:
    chips: dict[Member, Box] = {}
    for index, names in enumerate(chip_rows):
        row_width = sum(chip_width(name) + CHIP_GAP for name in names) - CHIP_GAP
        for position, name in enumerate(names):
            offset = sum(chip_width(previous) + CHIP_GAP for previous in names[:position])
            for member in design.members_of(name):
                x = cards[member.host].centre_x - row_width / 2 + offset
                y = top + index * (CHIP_HEIGHT + CHIP_GAP)
                chips[member] = Box(x, y, chip_width(name), CHIP_HEIGHT)
    return chips
