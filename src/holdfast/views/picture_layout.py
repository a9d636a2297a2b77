"""The picture's layout: a row per component and a column per host, grouped by zone. Lengths are in pixels.

A host is drawn as a *card*. The card holds a *box* for each member, and below those a small *chip* for each member of
a system component. The *gutter* is the space between the boxes and the card's edge.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from holdfast.design.design import Design
from holdfast.model.member import Member
from holdfast.views.picture import layer_of, offered_ports, row_components, system_components
from holdfast.views.text import wrap_into_rows
from holdfast.views.topology import hosts_in, list_zones

MARGIN = 32
LABELS_WIDTH = 104
BOX_WIDTH, BOX_HEIGHT = 140, 46
ROW_PITCH = 88
GUTTER = 26
CARD_WIDTH = BOX_WIDTH + 2 * GUTTER
CARD_GAP = 18
# A HEAD is the height of the heading of a card or a zone.
CARD_HEAD = 64
ZONE_PAD, ZONE_HEAD, ZONE_GAP = 14, 34, 24
TITLE_HEIGHT, ENTRY_HEIGHT = 118, 104
CHIP_HEIGHT, CHIP_GAP = 22, 5
LEGEND_HEIGHT = 56
MIN_WIDTH = 760


@dataclass(frozen=True, slots=True)
class Box:
    """A rectangle."""

    x: float
    y: float
    width: float
    height: float

    @property
    def centre_x(self) -> float:
        """The x coordinate of the centre."""
        return self.x + self.width / 2

    @property
    def right(self) -> float:
        """The x coordinate of the right edge."""
        return self.x + self.width

    @property
    def bottom(self) -> float:
        """The y coordinate of the bottom edge."""
        return self.y + self.height


@dataclass(frozen=True, slots=True)
class Row:
    """A component's row. ``label_lines`` is the label on its left, and ``y`` the top edge of its boxes."""

    component: str
    label_lines: tuple[str, ...]
    y: float


@dataclass(frozen=True, slots=True)
class Label:
    """The label to the left of one or more adjacent rows. ``top`` and ``bottom`` enclose the boxes of these rows."""

    lines: tuple[str, ...]
    top: float
    bottom: float


@dataclass(frozen=True)
class PictureLayout:
    """The picture's size and the positions of its elements.

    - ``zones``, ``host_boxes``: the frame of each zone and the card of each host, by name.
    - ``boxes``: the box of each member that does not belong to a system component.
    - ``chips``: the chip of each member of a system component.
    - ``entry_point``: the box above the zones that stands for the address at which visitors arrive.
    """

    width: float
    height: float
    rows: tuple[Row, ...]
    zones: Mapping[str, Box]
    host_boxes: Mapping[str, Box]
    boxes: Mapping[Member, Box]
    chips: Mapping[Member, Box]
    entry_point: Box

    def row_of(self, component: str) -> int:
        """Return the number of a component's row, from the top."""
        return next(index for index, row in enumerate(self.rows) if row.component == component)


def lay_out(design: Design) -> PictureLayout:
    """Compute the positions of all elements in a design's picture."""
    top = TITLE_HEIGHT + ENTRY_HEIGHT
    first_row_y = top + ZONE_HEAD + CARD_HEAD
    components = row_components(design)
    placed_rows = tuple(
        Row(name, _row_label(design, name), first_row_y + index * ROW_PITCH) for index, name in enumerate(components)
    )
    chips_y = first_row_y + len(components) * ROW_PITCH - (ROW_PITCH - BOX_HEIGHT) + 22
    chip_rows = wrap_into_rows(system_components(design), chip_width, CARD_WIDTH - 12, CHIP_GAP)
    card_height = chips_y + len(chip_rows) * (CHIP_HEIGHT + CHIP_GAP) + 10 - (top + ZONE_HEAD)
    zone_boxes, cards = _place_hosts(design, top, card_height)
    right_edge = max(zone.right for zone in zone_boxes.values())
    width = max(right_edge + MARGIN, MIN_WIDTH)
    entry_box = Box((MARGIN + LABELS_WIDTH + right_edge) / 2 - 112, TITLE_HEIGHT, 224, 50)
    return PictureLayout(
        width=width,
        height=top + ZONE_HEAD + card_height + ZONE_PAD + LEGEND_HEIGHT,
        rows=placed_rows,
        zones=zone_boxes,
        host_boxes=cards,
        boxes=_place_members(design, placed_rows, cards),
        chips=_place_chips(design, chip_rows, cards, chips_y),
        entry_point=entry_box,
    )


def _row_label(design: Design, component: str) -> tuple[str, ...]:
    """Return a row's label: the component's layer, or else the kinds of service that the component offers."""
    layer = layer_of(design, component)
    return (layer,) if layer else tuple(offered_ports(design, component))


def merge_row_labels(layout: PictureLayout) -> tuple[Label, ...]:
    """Return the row labels; adjacent rows of one layer share a label."""
    groups = [(label, list(rows)) for label, rows in groupby(layout.rows, key=lambda row: row.label_lines)]
    return tuple(Label(label, rows[0].y, rows[-1].y + BOX_HEIGHT) for label, rows in groups if label)


def _place_hosts(design: Design, top: float, card_height: float) -> tuple[dict[str, Box], dict[str, Box]]:
    zone_boxes: dict[str, Box] = {}
    cards: dict[str, Box] = {}
    x = float(MARGIN + LABELS_WIDTH)
    for zone in list_zones(design):
        hosts = hosts_in(design, zone)
        width = 2 * ZONE_PAD + len(hosts) * (CARD_WIDTH + CARD_GAP) - CARD_GAP
        zone_boxes[zone] = Box(x, top, width, ZONE_HEAD + card_height + ZONE_PAD)
        for index, host in enumerate(hosts):
            left = x + ZONE_PAD + index * (CARD_WIDTH + CARD_GAP)
            cards[host.name] = Box(left, top + ZONE_HEAD, CARD_WIDTH, card_height)
        x += width + ZONE_GAP
    return zone_boxes, cards


def _place_members(design: Design, placed_rows: Sequence[Row], cards: Mapping[str, Box]) -> dict[Member, Box]:
    return {
        member: Box(cards[member.host].x + GUTTER, row.y, BOX_WIDTH, BOX_HEIGHT)
        for row in placed_rows
        for member in design.members_of(row.component)
    }


def chip_width(name: str) -> float:
    """Return the width of the chip that displays ``name``."""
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
