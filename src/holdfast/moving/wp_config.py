"""The settings of an old WordPress site, read and rewritten as text: no code of it runs on this computer."""

import re
from collections.abc import Iterable, Iterator

from holdfast.model.templates import render

# By this line one knows a file that was rewritten.
MARK = "// Written by `holdfast move`."
# What the cluster decides now, and what only the old server understood.
_REPLACED = re.compile(
    r"DB_(NAME|USER|PASSWORD|HOST)|MYSQL_CLIENT_FLAGS|WP_(HOME|SITEURL|CONTENT_URL|TEMP_DIR)|COOKIE_DOMAIN"
    r"|DISALLOW_FILE_MODS|DISABLE_WP_CRON|FS_METHOD|FTP_\w+"
)
_STRING = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\""""
_NO_CODE = re.compile(rf"(?P<string>{_STRING})|/\*.*?\*/|(?://|#)[^\n]*", re.DOTALL)
_DEFINE = re.compile(r"""(?<![\w$>:])@?\\?define\s*\(\s*['"](_+)['"]\s*,""", re.IGNORECASE)
_PREFIX = re.compile(r"""\$table_prefix\s*=\s*['"](_*)['"]\s*;""")
_END_OF_LINE = re.compile(r"\s*;[ \t]*\r?\n?")
_OPENING = re.compile(r"<\?php\s+(?:declare\s*\([^)]*\)\s*;\s*)?", re.IGNORECASE)


def constants(text: str) -> dict[str, str]:
    """Return what a file defines, each as PHP source without its quotes. The first definition counts, as in PHP."""
    found = [(name, text[comma : end - 1].strip().strip("'\"")) for name, _, comma, end in _definitions(text)]
    return dict(reversed(found))


def table_prefix(text: str) -> str | None:
    """Return what the names of the site's tables begin with; None unless that is plain text."""
    found = _PREFIX.search(_code(text))
    return text[found.start(1) : found.end(1)] if found else None


def rewritten(text: str) -> str:
    """Return settings that take database and address from the environment. Keys, salts and all else stay."""
    code = _code(text)
    for name, start, _, end in reversed(list(_definitions(text))):
        if _REPLACED.fullmatch(name):
            rest = _END_OF_LINE.match(text, end)
            if rest and code[:start].rstrip().endswith((";", "{", "}", "<?php")):
                text = text[:start].rstrip(" \t") + text[rest.end() :]
            else:
                # Behind an `if` or `||`, something must stay.
                text = f"{text[:start]}null{text[end:]}"
    opening = _OPENING.search(_code(text))
    at = opening.start() + len(opening[0].rstrip()) if opening else 0
    return f"{text[:at]}\n{render(__package__, 'wp-config.php.j2', mark=MARK)}{text[at:]}"


def with_own_folder(text: str, folders: Iterable[str], depth: int) -> str:
    """Return a PHP file, so many folders deep in its site, with paths that hold wherever the site lies."""
    here = f"dirname(__DIR__, {depth})" if depth else "__DIR__"
    old = "|".join(map(re.escape, sorted(folders, key=len, reverse=True)))
    begin = re.compile(rf"""(['"])(?:{old})(?=[/'"])""")

    def changed(found: re.Match[str]) -> str:
        path = begin.match(found[0]) if found["string"] else None
        return f"{here} . {path[1]}{found[0][path.end() :]}" if path else found[0]

    return _NO_CODE.sub(changed, text) if old else text


def _code(text: str) -> str:
    """Return a text of the same length, with blanks for comments and _ for what is in strings."""

    def blank(found: re.Match[str]) -> str:
        size = len(found[0])
        return f"{found[0][0]}{'_' * (size - 2)}{found[0][0]}" if found["string"] else " " * size

    return _NO_CODE.sub(blank, text)


def _definitions(text: str) -> Iterator[tuple[str, int, int, int]]:
    """Yield each call of `define`: the name, where the call begins, where its value begins, and where it ends."""
    code = _code(text)
    for found in _DEFINE.finditer(code):
        depth = 1
        for bracket in re.compile("[()]").finditer(code, found.end()):
            depth += 1 if bracket[0] == "(" else -1
            if not depth:
                yield text[found.start(1) : found.end(1)], found.start(), found.end(), bracket.end()
                break
