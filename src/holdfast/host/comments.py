"""Distinguish comments from settings in configuration files, so that a changed comment causes no restart.

Engines have many formats, and users add text of their own, so the distinction is not always certain. In case of
doubt, a line counts as a setting.
"""

import re

from holdfast.host.ledger import text_digest

# The header of the files that Holdfast writes. The group captures the comment marker of the file's format.
_HEADER = re.compile(r"(?:#!.*\n|<\?php\n)?(?P<marker>#|--|//|;) Written by Holdfast\.")
# A line break, unless a backslash continues the line.
_LINE_END = re.compile(r"(?<!\\)\n")
# A line in which every opening quote is closed. The apostrophe in a word such as "host's" is not a quote.
_BALANCED_QUOTES = re.compile(r"""(?:[^"'`\\]++|\\.|(?<=[a-z])'(?=s )|"(?:[^"\\]|\\.)*+"|'[^']*+')*+""", re.DOTALL)
# The start of a here-document, of a long string in Lua, or of a block of text in YAML.
_TEXT_BLOCK_START = re.compile(r"<<|\[=*\[(?![ :])|[:-] +[|>][-+0-9]*\s*$")


def settings_digest(text: str) -> str:
    """Return the SHA-256 of a file's content without its comment lines."""
    return text_digest(strip_comment_lines(text))


def strip_comment_lines(text: str) -> str:
    """Remove blank lines and comment lines, up to the first line that may begin a value of several lines.

    From that line on, everything is kept, because what looks like a comment may be part of the value. A file without
    Holdfast's header is returned unchanged. A line counts as a comment only if a space or the end of the line follows
    the comment marker, because lines such as ``#!/bin/sh`` and ``#include`` are not comments.
    """
    header = _HEADER.match(text)
    if not header:
        return text
    comment_marker = header["marker"]
    lines = _LINE_END.split(text)
    kept_lines: list[str] = []
    for index, line in enumerate(lines):
        is_continued = "\n" in line
        is_comment = line.strip().partition(" ")[0] == comment_marker and not is_continued
        if is_comment or not line.strip():
            continue
        if _TEXT_BLOCK_START.search(line) or not _BALANCED_QUOTES.fullmatch(line):
            return "\n".join((*kept_lines, *lines[index:]))
        kept_lines.append(line)
    return "\n".join(kept_lines)
