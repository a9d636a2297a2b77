"""What Debian's PHP no longer runs, found without PHP: the operator's computer may have none, or another one."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

VERSION = "8.4"
# Comments, strings, and the text between ?> and <?. Every branch takes all that it has begun, so time stays linear.
_NO_CODE = re.compile(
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
# Code that asks what PHP has before it calls it.
_CAREFUL = re.compile(r"function_exists|is_callable|extension_loaded|PHP_(MAJOR_)?VERSION|phpversion")
_VARIABLE = re.compile(r"(\$\w+|->\w+|\])\Z")
_NO_CALL = re.compile(r"([\w$.]|(->|::|\bfunction|\bnew|\bconst)\s*&?\s*|\w\\)\Z")


@dataclass(frozen=True, slots=True)
class Rule:
    """Something that PHP refuses. Each ``pattern`` begins with plain letters, which makes a search quick."""

    pattern: str
    what: str
    cure: str


SYNTAX = (
    Rule(
        r"\{(?<=[\w\]]\{)(?:\$\w++|\d++|strlen\(\$\w++\))(?: ?[-+] ?\$?\w++)?\}", "an index in braces", "write $s[0]"
    ),
    Rule(r"&(?:(?<==&)|(?<== &)) ?new\b", "=& new", "drop the &"),
    Rule(r"\((?:real|unset)\) ?\$", "the casts (real) and (unset)", "write (float), or null"),
    Rule(r"function __autoload\b", "__autoload()", "use spl_autoload_register()"),
    Rule(r"class (?:Match|Mixed|Never|Object|String)\b", "this name for a class", "rename the class"),
)
REMOVED = {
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
def code_of(text: str, strings: bool = False) -> str:
    """Return a PHP file with blanks in the place of all but code; ``strings``: those stay. Positions are kept."""

    def blanked(found: re.Match[str]) -> str:
        return found[0] if strings and found.lastgroup not in ("comment", "text") else " " * len(found[0])

    return _NO_CODE.sub(blanked, text)


def line_at(text: str, position: int) -> int:
    """Return the number of the line that has a position."""
    return text.count("\n", 0, position) + 1


def calls(text: str, pattern: str) -> Iterator[re.Match[str]]:
    """Yield where a file calls a function of PHP's own, and no method of that name."""
    for found in re.finditer(rf"{pattern}(?= ?\()", text):
        start = found.start()
        if not _NO_CALL.search(text[max(start - 16, 0) : start]) and code_of(text)[start] != " ":
            yield found


def refused(scripts: Mapping[str, str]) -> Iterator[tuple[str, int, str, str]]:
    """Yield file, line, what is wrong and its cure; of each kind the first in a file."""
    for name, text in scripts.items():
        for rule in SYNTAX:
            every = (each.start() for each in re.finditer(rule.pattern, text))
            if at := next((each for each in every if _is_refused(text, each)), 0):
                yield name, line_at(text, at), f"PHP {VERSION} refuses {rule.what}", rule.cure
        for pattern, cure in REMOVED.items():
            found = next(calls(text, pattern), None)
            if found and not _is_guarded(text, found) and not _is_defined(found[0], scripts):
                yield name, line_at(text, found.start()), f"PHP {VERSION} has no {found[0]}()", cure


def _is_refused(text: str, at: int) -> bool:
    # A brace is an index only behind a variable. That is asked first: telling code from text is slow.
    return (text[at] != "{" or bool(_VARIABLE.search(text[max(at - 40, 0) : at]))) and code_of(text)[at] != " "


def _is_guarded(text: str, call: re.Match[str]) -> bool:
    """A question further down guards a call only if it names the function."""
    return bool(_CAREFUL.search(text, 0, call.start()) or re.search(f"['\"]{call[0]}['\"]", text))


def _is_defined(function: str, scripts: Mapping[str, str]) -> bool:
    """A site may bring a function that is gone; then it asks first whether PHP has it."""
    asked = re.compile(
        rf"""function_exists\( ?['"]{function}['"] ?\)[ )]*\{{\s*(/\*[^/]*/\s*)?function {function}\b"""
    )
    return any(map(asked.search, scripts.values()))
