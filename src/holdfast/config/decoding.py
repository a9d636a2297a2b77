"""The one decoder of users' small text files.

They may be UTF-8, with or without a byte-order mark, or UTF-16, in which Windows PowerShell redirects output.
"""

import json
import re
from pathlib import PurePath

from holdfast.config.errors import LocatedError, SpecError

ENCODING_HINT = "save it as UTF-8"


def decode(content: bytes, errors: str = "strict", keeps_line_ends: bool = False) -> str:
    """Return a file's text without a byte-order mark. Every line ends with LF, unless ``keeps_line_ends`` is set.

    ``errors`` is as for `bytes.decode`, which raises UnicodeDecodeError.
    """
    # `detect_encoding` suits any text: it only tells UTF-8, UTF-16 and UTF-32 apart, by the first four bytes.
    text = content.decode(json.detect_encoding(content), errors)
    return text if keeps_line_ends else with_line_feeds(text)


def decode_text(path: PurePath, content: bytes, keeps_line_ends: bool = False) -> str:
    """Return the content of the file ``path`` as `decode` does. Raises SpecError, which quotes none of it."""
    try:
        return decode(content, keeps_line_ends=keeps_line_ends)
    except UnicodeDecodeError as error:
        lines = decode(error.object[: error.start], "replace").split("\n")
        kind = "a binary file" if b"\0" in content[:1024] else "not UTF-8 text"
        problem = LocatedError(str(path), len(lines), len(lines[-1]) + 1, f"this is {kind}", ENCODING_HINT)
        raise SpecError([problem]) from None


def with_line_feeds(text: str) -> str:
    """Return a text with LF in place of each CRLF and CR."""
    return re.sub(r"\r\n?", "\n", text)
