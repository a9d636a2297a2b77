"""The pictures of the document, and the names of their files."""

from typing import NamedTuple
from urllib.parse import quote

from holdfast.views.description.overview import overview_svg
from holdfast.views.description.servers import servers_svg
from holdfast.views.description.subject import Subject


class Picture(NamedTuple):
    """A picture as SVG, and the file that holds it beside a document in Markdown."""

    title: str
    file: str
    svg: str

    @property
    def markdown(self) -> str:
        """The block that shows it."""
        return f"![{self.title}]({quote(self.file)})"


class Pictures(NamedTuple):
    """One picture for the summary, and one for the chapter on architecture."""

    overview: Picture
    servers: Picture


def pictures(subject: Subject, stem: str) -> Pictures:
    """Return the pictures of the document whose file is called ``stem``."""
    return Pictures(
        Picture("From visitors to their data and its backups", f"{stem}.svg", overview_svg(subject)),
        Picture("The servers and their main programs", f"{stem}-servers.svg", servers_svg(subject.design)),
    )
