"""Archives and folders for tests that unpack as root."""

import io
import tarfile
from pathlib import Path


def packed(*members: tuple[str, str]) -> io.BytesIO:
    """Return an archive of files (name, text); a text that begins with > names what a link leads to."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in members:
            info = tarfile.TarInfo(name)
            if text.startswith(">"):
                info.type, info.linkname = tarfile.SYMTYPE, text[1:]
            else:
                info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
    buffer.seek(0)
    return buffer


def let_everybody_in(folder: Path) -> None:
    """Let others than root come to a folder, as in real life."""
    for each in (folder, *folder.parents):
        if not each.stat().st_mode & 0o001:
            each.chmod(0o755)
