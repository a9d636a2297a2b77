"""Read and rewrite the configuration of an old WordPress site as text, without running any of its code."""

import re
from collections.abc import Iterable, Iterator

from holdfast.core.contract.templates import render

# This line identifies a rewritten file.
REWRITTEN_MARKER = "// Written by `holdfast app move`."
# Constants that the cluster now sets, or that made sense only on the old server.
_OBSOLETE_CONSTANT = re.compile(
    r"DB_(NAME|USER|PASSWORD|HOST)|MYSQL_CLIENT_FLAGS|WP_(HOME|SITEURL|CONTENT_URL|TEMP_DIR)|COOKIE_DOMAIN"
    r"|DISALLOW_FILE_MODS|DISABLE_WP_CRON|FS_METHOD|FTP_\w+"
)
_STRING = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\""""
_STRING_OR_COMMENT = re.compile(rf"(?P<string>{_STRING})|/\*.*?\*/|(?://|#)[^\n]*", re.DOTALL)
# The next two patterns are applied to the result of `_mask_non_code`, in which strings consist of underscores.
_DEFINE = re.compile(r"""(?<![\w$>:])@?\\?define\s*\(\s*['"](_+)['"]\s*,""", re.IGNORECASE)
_TABLE_PREFIX = re.compile(r"""\$table_prefix\s*=\s*['"](_*)['"]\s*;""")
_STATEMENT_END = re.compile(r"\s*;[ \t]*\r?\n?")
_OPENING_TAG = re.compile(r"<\?php\s+(?:declare\s*\([^)]*\)\s*;\s*)?", re.IGNORECASE)


def read_constants(text: str) -> dict[str, str]:
    """Return the constants that a file defines, as PHP source without quotes.

    If a constant is defined twice, the first definition is used, as in PHP.
    """
    constants: dict[str, str] = {}
    for name, _, value_start, end in _find_definitions(text):
        constants.setdefault(name, text[value_start : end - 1].strip().strip("'\""))
    return constants


def table_prefix(text: str) -> str | None:
    """Return the prefix of the site's table names, or None if it is not a string literal."""
    match = _TABLE_PREFIX.search(_mask_non_code(text))
    return text[match.start(1) : match.end(1)] if match else None


def rewrite_config(text: str) -> str:
    """Rewrite a wp-config.php so that it takes the database settings and the site's address from the environment.

    Keys, salts and the other settings are kept.
    """
    code = _mask_non_code(text)
    # Edit from the end of the file, so that the offsets of earlier definitions stay valid.
    for name, start, _, end in reversed(list(_find_definitions(text))):
        if _OBSOLETE_CONSTANT.fullmatch(name):
            statement_end = _STATEMENT_END.match(text, end)
            if statement_end and code[:start].rstrip().endswith((";", "{", "}", "<?php")):
                text = text[:start].rstrip(" \t") + text[statement_end.end() :]
            else:
                # The call is part of a larger statement, as after `if (...)` or `||`. PHP needs an expression there.
                text = f"{text[:start]}null{text[end:]}"
    opening = _OPENING_TAG.search(_mask_non_code(text))
    insert_at = opening.start() + len(opening[0].rstrip()) if opening else 0
    return f"{text[:insert_at]}\n{render(__package__, 'wp-config.php.j2', mark=REWRITTEN_MARKER)}{text[insert_at:]}"


def relocate_paths(text: str, folders: Iterable[str], depth: int) -> str:
    """In a PHP file, rewrite each path that begins with one of ``folders`` to be relative to the site's root.

    ``depth`` is the number of directory levels between the site's root and the file.
    """
    site_root = f"dirname(__DIR__, {depth})" if depth else "__DIR__"
    old_roots = "|".join(map(re.escape, sorted(folders, key=len, reverse=True)))
    path_start = re.compile(rf"""(['"])(?:{old_roots})(?=[/'"])""")

    def replace_root(match: re.Match[str]) -> str:
        prefix = path_start.match(match[0]) if match["string"] else None
        if not prefix:
            return match[0]
        opening_quote, remainder = prefix[1], match[0][prefix.end() :]
        return f"{site_root} . {opening_quote}{remainder}"

    return _STRING_OR_COMMENT.sub(replace_root, text) if old_roots else text


def _mask_non_code(text: str) -> str:
    """Return a text of the same length, with comments blanked out and string contents replaced by underscores."""

    def blank(match: re.Match[str]) -> str:
        length = len(match[0])
        if not match["string"]:
            return " " * length
        quote = match[0][0]
        return quote + "_" * (length - 2) + quote

    return _STRING_OR_COMMENT.sub(blank, text)


def _find_definitions(text: str) -> Iterator[tuple[str, int, int, int]]:
    """Yield each call of `define`: the constant's name, and the offsets of the call's start, value and end."""
    code = _mask_non_code(text)
    for match in _DEFINE.finditer(code):
        depth = 1
        for bracket in re.compile("[()]").finditer(code, match.end()):
            depth += 1 if bracket[0] == "(" else -1
            if not depth:
                yield text[match.start(1) : match.end(1)], match.start(), match.end(), bracket.end()
                break
