"""SVG elements as strings. All text from users and servers is escaped here, in one place."""

from dataclasses import dataclass
from html import escape

from holdfast.common.text import clean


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


def xml(content: str) -> str:
    """Escape text for use between tags and in attributes. Control characters become spaces."""
    return escape(clean(content), quote=True)


def truncate(content: str, limit: int) -> str:
    """Truncate text to ``limit`` characters, ending in an ellipsis."""
    return content if len(content) <= limit else f"{content[: limit - 1]}…"


def tag(name: str, content: str = "", **attributes: str | float) -> str:
    """Return one element. ``content`` and the values of the attributes must be escaped already.

    In the name of an attribute, a trailing underscore is dropped (``class_``). Other underscores become hyphens.
    """
    attribute_text = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{_format_value(value)}"' for key, value in attributes.items()
    )
    return f"<{name}{attribute_text}>{content}</{name}>" if content else f"<{name}{attribute_text}/>"


def _format_value(value: str | float) -> str:
    return value if isinstance(value, str) else f"{value:g}"


def text(x: float, y: float, content: str, class_: str, anchor: str = "start") -> str:
    """Return a text element. This function escapes ``content``."""
    return tag("text", xml(content), x=x, y=y, class_=class_, text_anchor=anchor)


def rect(box: Box, class_: str, radius: float) -> str:
    """Return a rectangle with round corners."""
    return tag("rect", x=box.x, y=box.y, width=box.width, height=box.height, rx=radius, class_=class_)


def path(path_data: str, class_: str, title: str = "") -> str:
    """Return a path element; ``title`` is its tooltip."""
    return tag("path", tooltip(title) if title else "", d=path_data, class_=class_)


def tooltip(content: str) -> str:
    """Return a title element, which browsers show as the tooltip of its parent."""
    return tag("title", xml(content))


def group(*parts: str, title: str = "", **attributes: str) -> str:
    """Return a group of elements; ``title`` is its tooltip."""
    return tag("g", (tooltip(title) if title else "") + "".join(parts), **attributes)
