"""Replace an old site's address and folder with the new ones, even in text that PHP has serialized or encoded."""

import re
from collections.abc import Iterable
from functools import partial

# A slash: literal, escaped in (possibly nested) JSON, or URL-encoded.
_SLASH = rb"(?P<slash>\\{0,7}/|%2F)"
# Serialized values with a length prefix: strings, and objects with custom serialization.
_LENGTH_PREFIXED = re.compile(rb'(?P<head>s:|C:\d+:"[\w\\]+":)(?P<size>\d{1,9})(?P<open>:["{])')
_CLOSING_DELIMITERS = {b':"': b'";', b":{": b"}"}
# The start of a serialized array, string or object.
_SERIALIZED = re.compile(rb'a:\d+:\{|[sOC]:\d+:"')
# Serialized data that was escaped or URL-encoded afterwards. Its length prefixes cannot be corrected.
_ESCAPED_SERIALIZED = re.compile(rb's:\d+:(?:\\+"|&quot;)|s%3A\d+%3A%22')
# Binary formats contain lengths and offsets too, which a replacement would break.
_BINARY = re.compile(rb"\A%PDF-|\x00")
# How deeply serialized values may be nested inside serialized strings.
_MAX_DEPTH = 20


class Relocation:
    """Replaces a site's old addresses and old folders in a text.

    An old address is ``host[:port]``, with or without www. A URL that had a scheme gets the scheme https.
    """

    def __init__(self, old_hosts: Iterable[str], new_host: str, old_folders: Iterable[str], new_folder: str) -> None:
        bare_hosts = sorted({old_host.lower().removeprefix("www.").encode() for old_host in old_hosts})
        split_folders = sorted((folder.encode().split(b"/")[1:] for folder in old_folders), key=len, reverse=True)
        # A text that contains none of these words needs no change, and is not searched with the slower patterns.
        self._search_words = (*bare_hosts, *(parts[-1].lower() for parts in split_folders))
        url_pattern = (
            # A scheme, or none as in //example.org.
            rb"(?:(?P<scheme>https?)(?P<colon>:|%3A)|(?<![:\\/])(?<!%3A))" + _SLASH + rb"(?P=slash)(?:www\.)?"
            # The host, unless it is only the start of a longer name or has another port.
            rb"(?:" + b"|".join(map(re.escape, bare_hosts)) + rb")(?::80|:443)?(?![\w@-]|\.\w|:\d)"
        )
        self._rules = [(re.compile(url_pattern, re.IGNORECASE), partial(_replace_address, new_host.encode()))]
        for parts in split_folders:
            folder_pattern = rb"(?<![\w\\])" + _SLASH + b"(?P=slash)".join(map(re.escape, parts)) + rb"(?![\w.-])"
            self._rules.append((re.compile(folder_pattern), partial(_replace_folder, new_folder.encode())))

    def __call__(self, text: bytes) -> bytes | None:
        """Return the text rewritten for the new site, or None if the required change would corrupt it."""
        lowered = text.lower()
        if not any(word in lowered for word in self._search_words) or self._apply_rules(text) == text:
            return text
        return self._replace_serialized(text, _MAX_DEPTH)

    def _apply_rules(self, text: bytes) -> bytes:
        for pattern, replacement in self._rules:
            text = pattern.sub(replacement, text)
        return text

    def _replace_serialized(self, text: bytes, depth_left: int) -> bytes | None:
        """Apply the rules, and correct the length prefixes in serialized data. Returns None if that is impossible.

        PHP discards a whole serialized value if one of its lengths is wrong.
        """
        # The rewritten pieces of ``text[:copied_to]``. None stands for a piece that cannot be rewritten.
        pieces: list[bytes | None] = []
        copied_to = position = 0
        while match := _LENGTH_PREFIXED.search(text, position):
            position, end = match.end(), match.end() + int(match["size"])
            if not text.startswith(_CLOSING_DELIMITERS[match["open"]], end):
                # The length is wrong. In serialized data that means damage; in other text the match was an accident.
                if _SERIALIZED.match(text):
                    return None
                continue
            if not depth_left or (inner := self._replace_serialized(text[position:end], depth_left - 1)) is None:
                return None
            head = match["head"] + str(len(inner)).encode() + match["open"]
            pieces += (self._replace_plain_text(text[copied_to : match.start()]), head, inner)
            copied_to = position = end
        pieces.append(self._replace_plain_text(text[copied_to:]))
        return None if None in pieces else b"".join(filter(None, pieces))

    def _replace_plain_text(self, text: bytes) -> bytes | None:
        replaced = self._apply_rules(text)
        return None if replaced != text and (_ESCAPED_SERIALIZED.search(text) or _BINARY.search(text)) else replaced


def _replace_address(host: bytes, match: re.Match[bytes]) -> bytes:
    scheme = b"https" + match["colon"] if match["scheme"] else b""
    return scheme + 2 * match["slash"] + host


def _replace_folder(folder: bytes, match: re.Match[bytes]) -> bytes:
    return folder.replace(b"/", match["slash"])
