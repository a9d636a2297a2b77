"""The pictures of the document, and the names of their files."""

from typing import NamedTuple
from urllib.parse import quote

from holdfast.views.description.overview import overview_svg
from holdfast.views.description.servers import servers_svg
from holdfast.views.description.subject import Subject


class Picture(NamedTuple):
    """An SVG picture, and the name of its file beside the Markdown document."""

    title: str
    file: str
    svg: str

    @property
    def markdown(self) -> str:
        """The Markdown block that displays the picture."""
        return f"![{self.title}]({quote(self.file)})"


class Pictures(NamedTuple):
    """One picture for the summary, and one for the chapter on architecture."""

    overview: Picture
    servers: Picture


def draw_pictures(subject: Subject, stem: str) -> Pictures:
    """Return the document's pictures. ``stem`` is the document's file name without its suffix."""
    return Pictures(
        Picture("From visitors to their data and its backups", f"{stem}.svg", overview_svg(subject)),
        Picture("The servers and their main programs", f"{stem}-servers.svg", servers_svg(subject.design)),
    )
