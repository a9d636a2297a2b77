"""Reading `.htaccess` files: for `holdfast check`, and on servers. It needs the standard library only."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

HTTPS = re.compile(r"(?i)%\{HTTPS\}")
# The cluster's business: sessions are in the cache, errors in the journal, and the unit confines the site.
OURS = ("error_log", "open_basedir", "session.save_handler", "session.save_path")
# A line that sets one of them, here or in a `.user.ini`. There PHP obeys it, and cPanel writes its own paths there.
SETS_OURS = re.compile(rf"(?m)^[ \t]*(?:php_value[ \t]+)?({'|'.join(map(re.escape, OURS))})[ \t=].*\n?")
_SETTING = re.compile(r"""(?i)php_(value|flag)\s+([\w.]+)\s+(?:"([^"]*)"|'([^']*)'|(\S+))""")
# Sections that hold wherever PHP runs. What was written for PHP 5 has been dead for years.
_WITH_PHP = re.compile(r"(?i)<IfModule\s+(?!!|\S*php[45])")


@dataclass(frozen=True, slots=True)
class Line:
    """A directive, the number of its first line, and the sections that it stands in."""

    number: int
    text: str
    inside: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Setting:
    """A `php_value` or `php_flag`. ``partial``: it is only for some requests (`<Files>`), which PHP cannot do."""

    number: int
    name: str
    value: str
    partial: bool


def lines(text: str) -> Iterator[Line]:
    """Yield the lines of a file but its comments; one that ends with a backslash goes on."""
    inside: list[str] = []
    whole, first = "", 1
    for number, line in enumerate(text.removeprefix("\ufeff").split("\n"), 1):
        whole += line.rstrip("\r")
        if whole.endswith("\\"):
            whole = whole[:-1]
            continue
        whole = whole.strip()
        if whole and not whole.startswith("#"):
            if whole.startswith("<") and not whole.startswith("</"):
                inside.append(whole)
            yield Line(first, whole, tuple(inside))
            if whole.startswith("</"):
                del inside[-1:]
        whole, first = "", number + 1


def settings(text: str) -> Iterator[Setting]:
    """Yield what a file tells PHP."""
    for line in lines(text):
        modules = [each for each in line.inside if each.lower().startswith("<ifmodule")]
        if (found := _SETTING.match(line.text)) and all(map(_WITH_PHP.match, modules)):
            value = found[3] or found[4] or found[5] or ""
            if found[1].lower() == "flag":
                value = "1" if value.lower() in ("on", "1") else "0"
            yield Setting(
                line.number, found[2], "" if value.lower() == "none" else value, len(modules) < len(line.inside)
            )
