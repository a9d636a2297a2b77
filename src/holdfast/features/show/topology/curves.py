"""The picture's curves, which run from a client's bottom edge to its server's top edge and avoid other boxes."""

from collections.abc import Iterable
from itertools import pairwise

from holdfast.cli.documents.svg_elements import Box
from holdfast.core.contract.member import Member
from holdfast.features.show.topology.layout import BOX_HEIGHT, GUTTER, PictureLayout
from holdfast.features.show.topology.picture import Link

# Curves attach at least this far from the corners of a box.
_ATTACHMENT_MARGIN = 24
# A curve avoids boxes by running down the gutter, which is the free space beside the boxes of a host. Each gutter has
# two vertical tracks for curves, which are this far apart.
_TRACK_GAP = 6
# The height over which a curve turns into or out of its track.
_BEND_HEIGHT = 30
# Small vertical offsets that shape the two bends: below the client's box, above the server's box, and for the last
# control point.
_START_OFFSET, _END_OFFSET, _CONTROL_OFFSET = 8, 6, 4


class AttachmentPoints:
    """The points where curves attach to boxes. A box has one point for each component that it is linked to.

    The points on each side of a box are sorted by the row of the other component, so that curves rarely cross.
    """

    def __init__(self, layout: PictureLayout, links: Iterable[Link]) -> None:
        self.layout = layout
        self._component_pairs = {(link.client.component, link.server.component) for link in links}

    def clients_of(self, component: str) -> list[str]:
        """Return the components that are linked to the top edge of a component's boxes, from left to right."""
        return sorted(
            (client for client, server in self._component_pairs if server == component), key=self.layout.row_of
        )

    def start_point(self, link: Link) -> tuple[float, float]:
        """Return where the curve of a link leaves its client."""
        box = self.layout.boxes[link.client]
        servers = (server for client, server in self._component_pairs if client == link.client.component)
        return _attachment_x(box, sorted(servers, key=self.layout.row_of), link.server.component), box.bottom

    def end_point(self, link: Link) -> tuple[float, float]:
        """Return where the curve of a link reaches its server."""
        box = self.layout.boxes[link.server]
        return _attachment_x(box, self.clients_of(link.server.component), link.client.component), box.y


def _attachment_x(box: Box, linked_components: list[str], component: str) -> float:
    step = (box.width - 2 * _ATTACHMENT_MARGIN) / (len(linked_components) + 1)
    return box.x + _ATTACHMENT_MARGIN + step * (linked_components.index(component) + 1)


def drawable_links(layout: PictureLayout, links: Iterable[Link]) -> tuple[Link, ...]:
    """Return the links that the picture shows: connections from one box to another in a lower row."""
    return tuple(
        link
        for link in links
        if link.connects
        and link.client in layout.boxes
        and link.server in layout.boxes
        and layout.row_of(link.client.component) < layout.row_of(link.server.component)
    )


def curve_path(points: AttachmentPoints, link: Link) -> str:
    """Return the SVG path data of a link."""
    # In SVG path data, M moves to a point, C draws a cubic Bézier curve, and V draws a vertical line.
    (x1, y1), (x2, y2) = points.start_point(link), points.end_point(link)
    if not _has_obstacles(points.layout, link):
        bend = (y2 - y1) / 2
        return f"M{x1:g} {y1:g}C{x1:g} {y1 + bend:g} {x2:g} {y2 - bend:g} {x2:g} {y2:g}"
    # The server's box has a gutter on each side. The curve descends in the gutter that faces the client.
    client_box, server_box = points.layout.boxes[link.client], points.layout.boxes[link.server]
    track = points.clients_of(link.server.component).index(link.client.component) % 2
    offset = GUTTER / 2 - _TRACK_GAP / 2 + _TRACK_GAP * track
    track_x = server_box.x - offset if client_box.x < server_box.x else server_box.right + offset
    track_top, track_bottom = y1 + _BEND_HEIGHT + _START_OFFSET, y2 - _BEND_HEIGHT
    into_track = f"C{x1:g} {y1 + _BEND_HEIGHT:g} {track_x:g} {y1 + _START_OFFSET:g} {track_x:g} {track_top:g}"
    out_of_track = f"C{track_x:g} {y2 - _END_OFFSET:g} {x2:g} {track_bottom + _CONTROL_OFFSET:g} {x2:g} {y2:g}"
    return f"M{x1:g} {y1:g}{into_track}V{track_bottom:g}{out_of_track}"


def _has_obstacles(layout: PictureLayout, link: Link) -> bool:
    """Return whether other boxes may lie on the direct path from client to server."""
    client_row, server_row = layout.row_of(link.client.component), layout.row_of(link.server.component)
    components_between = list(layout.rows)[client_row + 1 : server_row]
    if link.client.host == link.server.host:
        return any(Member(name, link.server.host) in layout.boxes for name in components_between)
    return bool(components_between)


def peer_path(layout: PictureLayout, component: str, hosts: Iterable[str]) -> str:
    """Return the SVG path data of the horizontal lines that join neighbouring boxes of one component."""
    boxes = sorted((layout.boxes[Member(component, host)] for host in hosts), key=lambda box: box.x)
    y = boxes[0].y + BOX_HEIGHT / 2
    return "".join(f"M{left.right:g} {y:g}H{right.x:g}" for left, right in pairwise(boxes))
