"""Parse `.htaccess` files, for `holdfast check` and on servers. Uses the standard library only."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

# Matches the variable by which a rule tests whether the request came over HTTPS.
HTTPS = re.compile(r"(?i)%\{HTTPS\}")
# PHP settings that the cluster controls: sessions are in the cache, errors go to the journal, and the systemd unit
# confines the application.
MANAGED_SETTINGS = ("error_log", "open_basedir", "session.save_handler", "session.save_path")
# Matches a line that changes one of those settings in a `.htaccess` or a `.user.ini`. A site that comes from cPanel
# often has the old server's paths in its `.user.ini`, and PHP would use them.
SETS_MANAGED_SETTING = re.compile(
    rf"(?m)^[ \t]*(?:php_value[ \t]+)?({'|'.join(map(re.escape, MANAGED_SETTINGS))})[ \t=].*\n?"
)
_SETTING = re.compile(
    r"(?i)php_(?P<type>value|flag)\s+(?P<name>[\w.]+)\s+"
    r"""(?:"(?P<double_quoted>[^"]*)"|'(?P<single_quoted>[^']*)'|(?P<unquoted>\S+))"""
)
# Matches an <IfModule> section that applies wherever PHP runs. Sections for PHP 4 and 5 no longer have any effect.
_ACTIVE_IF_MODULE = re.compile(r"(?i)<IfModule\s+(?!!|\S*php[45])")


@dataclass(frozen=True, slots=True)
class Line:
    """A directive, the number of its first line, and the ``sections`` that enclose it."""

    number: int
    text: str
    sections: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Setting:
    """A `php_value` or `php_flag` directive, with the number of its line.

    ``is_conditional``: whether a section such as `<Files>` limits the directive to some requests. PHP's own
    configuration cannot express such a condition.
    """

    line_number: int
    name: str
    value: str
    is_conditional: bool


def parse_directives(text: str) -> Iterator[Line]:
    """Yield the directives of a file, skipping comments and joining lines that end with a backslash."""
    sections: list[str] = []
    directive, start_line_number = "", 1
    for number, line in enumerate(text.removeprefix("\ufeff").split("\n"), 1):
        directive += line.rstrip("\r")
        if directive.endswith("\\"):
            directive = directive[:-1]
            continue
        directive = directive.strip()
        if directive and not directive.startswith("#"):
            if directive.startswith("<") and not directive.startswith("</"):
                sections.append(directive)
            yield Line(start_line_number, directive, tuple(sections))
            if directive.startswith("</") and sections:
                sections.pop()
        directive, start_line_number = "", number + 1


def parse_php_settings(text: str) -> Iterator[Setting]:
    """Yield the PHP settings in a file."""
    for line in parse_directives(text):
        if_module_sections = [section for section in line.sections if section.lower().startswith("<ifmodule")]
        if (match := _SETTING.match(line.text)) and all(map(_ACTIVE_IF_MODULE.match, if_module_sections)):
            value = match["double_quoted"] or match["single_quoted"] or match["unquoted"] or ""
            if match["type"].lower() == "flag":
                value = "1" if value.lower() in ("on", "1") else "0"
            is_conditional = len(if_module_sections) < len(line.sections)
            # In Apache, the value "none" clears a setting.
            yield Setting(line.number, match["name"], "" if value.lower() == "none" else value, is_conditional)
