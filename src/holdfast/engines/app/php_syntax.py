"""Find code that Debian's version of PHP no longer runs.

The search uses regular expressions, because the operator's computer may not have that version of PHP.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

VERSION = "8.4"
# Matches comments, strings, and the text between ?> and <?. No alternative backtracks once it has begun to match, so
# the search takes linear time.
_NON_CODE = re.compile(
    r"""
    (?= [/\#'"`<?_] | \A ) (?:
      (?P<text> (?:\A|\?>) .*? (?:<\?(?:php\b|=|(?=\s))|\Z) | __halt_compiler .* )
    | (?P<comment> (?://|\#(?!\[)) (?:[^\n?]++|\?(?!>))*+ | /\* .*? (?:\*/|\Z) )
    | ' (?:[^'\\]++|\\.)*+ '? | " (?:[^"\\]++|\\.)*+ "? | ` [^`]*+ `?
    | <<<[ \t]*["']?(?P<end>\w++)["']?\r?\n .*? (?:^[ \t]*(?P=end)\b|\Z)
    )
    """,
    re.DOTALL | re.MULTILINE | re.VERBOSE,
)
# Code that tests for a PHP feature before it uses it.
_FEATURE_TEST = re.compile(r"function_exists|is_callable|extension_loaded|PHP_(MAJOR_)?VERSION|phpversion")
# Matches text that ends in a variable, a property or an array element.
_ENDS_IN_VARIABLE = re.compile(r"(\$\w+|->\w+|\])\Z")
# Matches text after which a name is not a call of a built-in function, such as "->", "::", "$" or "function".
_NON_CALL_PREFIX = re.compile(r"([\w$.]|(->|::|\bfunction|\bnew|\bconst)\s*&?\s*|\w\\)\Z")


@dataclass(frozen=True, slots=True)
class SyntaxRule:
    """Syntax that PHP refuses: its ``description``, and the ``remedy`` for it.

    ``pattern`` is a regular expression for that syntax. It begins with literal characters to make the search fast.
    """

    pattern: str
    description: str
    remedy: str


REMOVED_SYNTAX = (
    SyntaxRule(
        r"\{(?<=[\w\]]\{)(?:\$\w++|\d++|strlen\(\$\w++\))(?: ?[-+] ?\$?\w++)?\}", "an index in braces", "write $s[0]"
    ),
    SyntaxRule(r"&(?:(?<==&)|(?<== &)) ?new\b", "=& new", "drop the &"),
    SyntaxRule(
        r"\((?:real|unset)\) ?\$",
        "the casts (real) and (unset)",
        "replace (real) with (float), and (unset) with null",
    ),
    SyntaxRule(r"function __autoload\b", "__autoload()", "use spl_autoload_register()"),
    SyntaxRule(r"class (?:Match|Mixed|Never|Object|String)\b", "a reserved word as a class name", "rename the class"),
)
# Maps a pattern for the names of removed functions to the remedy.
REMOVED_FUNCTIONS = {
    "create_function": "write a closure",
    "each(?<!foreach)": "use foreach",
    "eregi?(?:_replace)?": "use preg_match() or preg_replace()",
    "get_magic_quotes_(?:gpc|runtime)": "remove the call: there are no magic quotes",
    "mcrypt_(?:en|de)crypt": "use openssl_encrypt()",
    "money_format": "use NumberFormatter",
    "mysql_p?connect": "use mysqli or PDO",
    "session_register": "use $_SESSION",
}


@lru_cache(maxsize=4)
def mask_non_code(text: str, keep_strings: bool = False) -> str:
    """Replace the comments, strings and HTML of a PHP file with spaces, so that only code is left at its offsets.

    With ``keep_strings``, string literals are left too.
    """

    def blank(match: re.Match[str]) -> str:
        return match[0] if keep_strings and match.lastgroup not in ("comment", "text") else " " * len(match[0])

    return _NON_CODE.sub(blank, text)


def _is_code(text: str, position: int) -> bool:
    """Return whether the character at ``position`` is PHP code, and not part of a comment, a string or HTML."""
    return mask_non_code(text)[position] != " "


def line_at(text: str, position: int) -> int:
    """Return the line number of the character at ``position``."""
    return text.count("\n", 0, position) + 1


def find_calls(text: str, pattern: str) -> Iterator[re.Match[str]]:
    """Yield the calls of built-in functions that match ``pattern``. Methods of the same name are skipped."""
    for match in re.finditer(rf"{pattern}(?= ?\()", text):
        start = match.start()
        preceding_text = text[max(start - 16, 0) : start]
        if not _NON_CALL_PREFIX.search(preceding_text) and _is_code(text, start):
            yield match


def find_obsolete_code(scripts: Mapping[str, str]) -> Iterator[tuple[str, int, str, str]]:
    """Yield file, line, problem and remedy for the first occurrence of each problem in each file.

    ``scripts`` maps the name of each PHP file to its text.
    """
    for name, text in scripts.items():
        for rule in REMOVED_SYNTAX:
            starts = (match.start() for match in re.finditer(rule.pattern, text))
            if position := next((start for start in starts if _is_refused(text, start)), 0):
                yield name, line_at(text, position), f"PHP {VERSION} refuses {rule.description}", rule.remedy
        for pattern, remedy in REMOVED_FUNCTIONS.items():
            call = next(find_calls(text, pattern), None)
            if call and not _is_guarded(text, call) and not _has_polyfill(call[0], scripts):
                yield name, line_at(text, call.start()), f"PHP {VERSION} has no {call[0]}()", remedy


def _is_refused(text: str, position: int) -> bool:
    """Return whether a match of a `SyntaxRule` at ``position`` is code that PHP refuses, and not a false alarm."""
    # A brace is an index only after a variable. Test that first, because `_is_code` is slow.
    preceding_text = text[max(position - 40, 0) : position]
    if text[position] == "{" and not _ENDS_IN_VARIABLE.search(preceding_text):
        return False
    return _is_code(text, position)


def _is_guarded(text: str, call: re.Match[str]) -> bool:
    """Return whether a feature test seems to guard a call.

    A call counts as guarded if any feature test precedes it, or if the file has the function's name in quotes.
    """
    return bool(_FEATURE_TEST.search(text, 0, call.start()) or re.search(f"['\"]{call[0]}['\"]", text))


def _has_polyfill(function: str, scripts: Mapping[str, str]) -> bool:
    """Return whether the site defines a removed function itself, behind a `function_exists` test."""
    polyfill = re.compile(
        rf"""function_exists\( ?['"]{function}['"] ?\)[ )]*\{{\s*(/\*[^/]*/\s*)?function {function}\b"""
    )
    return any(map(polyfill.search, scripts.values()))
