"""The picture on the first page: the path from visitors to their data and its backups, in at most eight boxes."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from holdfast.model.probes import State
from holdfast.views.description.subject import Subject
from holdfast.views.picture_layout import Box
from holdfast.views.picture_palette import LIGHT
from holdfast.views.svg_elements import path, rect, tag, text, tooltip, truncate
from holdfast.views.text import counted

WIDTH, HEIGHT = 860, 250
CARD_WIDTH, CARD_HEIGHT, STEP, MARGIN = 140, 72, 175, 10
MIDDLE, ROW = 138, 90
_STYLE = f"""
.overview text{{font-size:12px;font-family:system-ui,'DejaVu Sans',sans-serif;fill:{LIGHT.muted}}}
.overview .name{{font-size:14px;font-weight:700;fill:{LIGHT.text}}}
.overview .paper{{fill:{LIGHT.card}}}
.overview .site{{fill:{LIGHT.zone};stroke:{LIGHT.zone_edge}}}
.overview .there{{fill:{LIGHT.card};stroke:{LIGHT.accent};stroke-width:1.5}}
.overview .missing{{fill:{LIGHT.states[State.DOWN][1]};stroke:{LIGHT.states[State.DOWN][0]};stroke-dasharray:5 4}}
.overview .arrow{{fill:none;stroke:{LIGHT.muted};stroke-width:1.5}}
"""


class Card(NamedTuple):
    """A box with a name and two short lines. ``missing`` marks something that the design needs but lacks."""

    name: str
    first: str
    second: str = ""
    missing: bool = False


def overview_svg(subject: Subject) -> str:
    """Return the picture as SVG."""
    spec = subject.spec
    inside = [column for column in _cluster_columns(subject) if column]
    entry_text = (
        "via a load balancer" if spec.entry.balanced else "via one address" if spec.entry.vip else "connect directly"
    )
    columns = [
        [Card("Visitors", entry_text, spec.domains[0] if spec.domains else "")],
        *inside,
        list(_offsite_cards(subject)),
    ]
    site = Box(MARGIN + STEP - 12, MARGIN, (len(inside) - 1) * STEP + CARD_WIDTH + 24, HEIGHT - 2 * MARGIN)
    title = f"{f'Site {spec.site.name}' if spec.site else 'The cluster'}: {counted(len(spec.hosts), 'server')}"
    parts = [
        tooltip("From visitors to their data and its backups"),
        tag("style", _STYLE),
        rect(Box(0, 0, WIDTH, HEIGHT), "paper", 12),
        rect(site, "site", 12),
        text(site.x + 12, site.y + 24, title, "name"),
    ]
    for number, column in enumerate(columns):
        x = MARGIN + number * STEP
        parts += _draw_column(column, x, site.right if column is columns[-1] else x - STEP + CARD_WIDTH)
    size = f"0 0 {WIDTH} {HEIGHT}"
    return (
        tag("svg", "\n".join(parts), xmlns="http://www.w3.org/2000/svg", viewBox=size, class_="overview", role="img")
        + "\n"
    )


def _cluster_columns(subject: Subject) -> Iterator[list[Card]]:
    for kind, name, task in (("edge", "Edge", "takes requests"), ("app", "Application", "answers them")):
        hosts = subject.spec.hosts_of(kind)
        yield [Card(name, task, f"on {counted(len(hosts), 'server')}")] if hosts else []
    stores, backup_label = [], "with backups" if subject.backup else "no backups"
    if subject.databases:
        offering = [
            member.component
            for member, declaration in subject.main.declarations.items()
            if any(offer.kind == "sql" for offer in declaration.offers)
        ]
        stores.append(Card("Database", counted(min(map(offering.count, offering)), "live copy"), backup_label))
    if subject.folders:
        copies = min(len(layer.hosts) if layer else 1 for _, layer in subject.folders)
        stores.append(Card(subject.files.capitalize(), counted(copies, "live copy"), backup_label))
    elif subject.spec.of_kind("cache"):
        stores.append(Card("Cache", "speeds up pages", "may be lost"))
    yield stores


def _offsite_cards(subject: Subject) -> Iterator[Card]:
    if other := subject.spec.other:
        yield Card(
            "Standby site", f"{other.sites[-1].name}: {counted(len(other.hosts), 'server')}", "switched by hand"
        )
    if subject.offsite and subject.backup:
        yield Card("Off-site backup", subject.offsite[0], f"last {subject.backup.keep[:-1]} days")
    elif subject.databases or subject.folders:
        yield Card("Off-site backup", "not set up", missing=True)


def _draw_column(cards: Sequence[Card], x: float, from_x: float) -> Iterator[str]:
    """Yield a vertical stack of boxes at ``x``, with arrows that start at ``from_x``."""
    for row, card in enumerate(cards):
        y, centre = MIDDLE + ROW * (row - (len(cards) - 1) / 2), x + CARD_WIDTH / 2
        if from_x > 0 and not card.missing:
            yield path(f"M{from_x:g} {MIDDLE}H{x - 16:g}V{y:g}H{x - 2:g}m-5-4l5 4l-5 4", "arrow")
        yield rect(Box(x, y - CARD_HEIGHT / 2, CARD_WIDTH, CARD_HEIGHT), "missing" if card.missing else "there", 8)
        yield text(centre, y - 12, card.name, "name", "middle")
        yield text(centre, y + 7, truncate(card.first, 20), "line", "middle")
        yield text(centre, y + 23, truncate(card.second, 20), "line", "middle")
