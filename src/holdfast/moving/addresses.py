"""An old site's address and folder become the new ones, in texts that PHP has serialized or encoded."""

import re
from collections.abc import Iterable
from functools import partial

# As it stands, in JSON (also within JSON), and in the query of a URL.
_SLASH = rb"(?P<slash>\\{0,7}/|%2F)"
# What tells its own length: a string, and an object that serializes itself.
_SIZED = re.compile(rb'(?P<head>s:|C:\d+:"[\w\\]+":)(?P<size>\d{1,9})(?P<open>:["{])')
_CLOSE = {b':"': b'";', b":{": b"}"}
_SERIALIZED = re.compile(rb'a:\d+:\{|[sOC]:\d+:"')
_QUOTED_AGAIN = re.compile(rb's:\d+:(?:\\+"|&quot;)|s%3A\d+%3A%22')
# Other formats have lengths and offsets, too.
_BINARY = re.compile(rb"\A%PDF-|\x00")
_DEEPEST = 20


class Relocation:
    """Replaces old addresses (``host[:port]``, with or without www) and old folders; the new address has HTTPS."""

    def __init__(self, hosts: Iterable[str], host: str, folders: Iterable[str], folder: str) -> None:
        names = sorted({each.lower().removeprefix("www.").encode() for each in hosts})
        paths = sorted((each.encode().split(b"/")[1:] for each in folders), key=len, reverse=True)
        self._signs = (*names, *(parts[-1].lower() for parts in paths))
        address = (
            rb"(?:(?P<scheme>https?)(?P<colon>:|%3A)|(?<![:\\/])(?<!%3A))" + _SLASH + rb"(?P=slash)(?:www\.)?"
            rb"(?:" + b"|".join(map(re.escape, names)) + rb")(?::80|:443)?(?![\w@-]|\.\w|:\d)"
        )
        self._rules = [(re.compile(address, re.IGNORECASE), partial(_address, host.encode()))]
        for parts in paths:
            path = rb"(?<![\w\\])" + _SLASH + b"(?P=slash)".join(map(re.escape, parts)) + rb"(?![\w.-])"
            self._rules.append((re.compile(path), partial(_folder, folder.encode())))

    def __call__(self, text: bytes) -> bytes | None:
        """Return a text as the new site needs it; None if it should change, but that would damage it."""
        small = text.lower()
        if not any(each in small for each in self._signs) or self._plain(text) == text:
            return text
        return self._sized(text, _DEEPEST)

    def _plain(self, text: bytes) -> bytes:
        for pattern, new in self._rules:
            text = pattern.sub(new, text)
        return text

    def _sized(self, text: bytes, depth: int) -> bytes | None:
        """Replace, and correct every length that PHP has written: with a wrong one it drops the whole value."""
        pieces, done, at = list[bytes | None](), 0, 0
        while found := _SIZED.search(text, at):
            at, end = found.end(), found.end() + int(found["size"])
            if not text.startswith(_CLOSE[found["open"]], end):
                if _SERIALIZED.match(text):
                    return None
                continue
            if not depth or (inner := self._sized(text[at:end], depth - 1)) is None:
                return None
            head = found["head"] + str(len(inner)).encode() + found["open"]
            pieces += (self._unsized(text[done : found.start()]), head, inner)
            done = at = end
        pieces.append(self._unsized(text[done:]))
        return None if None in pieces else b"".join(filter(None, pieces))

    def _unsized(self, text: bytes) -> bytes | None:
        new = self._plain(text)
        return None if new != text and (_QUOTED_AGAIN.search(text) or _BINARY.search(text)) else new


def _address(host: bytes, found: re.Match[bytes]) -> bytes:
    return (b"https" + found["colon"] if found["scheme"] else b"") + 2 * found["slash"] + host


def _folder(folder: bytes, found: re.Match[bytes]) -> bytes:
    return folder.replace(b"/", found["slash"])
