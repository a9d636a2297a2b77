"""The forms that have no room for a secret. Only these are copied from a file of variables or from the shell."""

import re

_ADDRESS = r"(\d{1,3}\.){3}\d{1,3}"
_STORE = "postgres(ql)?|pgsql|mysql|mariadb|redis|valkey"
_VARIANT = (
    "latest|stable|release|lts|main|master|edge|nightly|alpha|beta|rc|alpine|slim|debian|bullseye|bookworm|trixie"
    "|ubuntu|focal|jammy|noble|apache|fpm|rootless|ce|ee|php|pg|ls"
)
_NUMBER = r"\d{1,4}(\.\d{1,4}){0,3}"
_VERSION = rf"(v?{_NUMBER}|({_VARIANT})({_NUMBER})?)([-.]({_VARIANT})(\.?{_NUMBER})?|-\d{{1,3}}){{0,4}}"
_ANY_NAME = (
    rf"|true|false|yes|no|on|off|none|null|\.|\d{{1,3}}|\d{{1,4}}(\.\d)?[kmgs]i?b?|{_ADDRESS}|localhost|ro|rw|tcp|udp"
    r"|prod(uction)?|dev(elopment)?|test|staging|debug|info|warn(ing)?|error"
    rf"|{_STORE}|sqlite3?|(sqlite3?:|file:)?[\w./-]+\.(db|sqlite3?)|https?://(localhost|{_ADDRESS})(:\d{{1,5}})?/?"
)
# Pairs of a variable's name and its values.
_FORMS_BY_NAME = {
    ".*": _ANY_NAME,
    # In other URLs, such as a webhook's, the host's name may be the secret.
    "(.*_)?(app|base|external|frontend|public|root|server|site)_?url|url": r"https?://[a-z0-9.-]+(:\d{1,5})?/?",
    ".*_(dir|directory|file|folder|location)": r"\.?/[\w./-]*",
    ".*([gu]id|size|limit|timeout)": r"\d{1,9}",
    ".*port|(.*_)?port_.*": r"\d{1,5}",
    ".*(tz|zone)": "utc|[a-z]+/[a-z_/]+",
    ".*(version|tag|release)": rf"{_VERSION}|(sha-)?[0-9a-f]{{7,12}}",
}
_PORTS = rf"({_ADDRESS}:)?(\d{{1,5}}:)?\d{{1,5}}(/tcp|/udp)?"
# What is harmless under any name, if it is used in this key of a Compose file.
FORMS_BY_KEY = {
    "image": rf"(({_STORE}):)?{_VERSION}|sha256:[0-9a-f]{{64}}",
    "ports": _PORTS,
    "expose": _PORTS,
}
# The usual words of a URL or a connection string, apart from its address and its login.
_CONNECTION_WORD = re.compile(
    rf"(?i){_STORE}|rediss|mysql2|postgis|jdbc|psycopg2?|asyncpg|pymysql|https?|wss?|tcp|host|server|port|user(name)?"
    r"|id|uid|password|pwd|dbname|database|schema|public|ssl(mode)?|disable|prefer|require|charset|utf8(mb4)?"
    r"|parsetime|true|false|connect|timeout|pool|api|v\d|\d{1,2}"
)


def is_plain(name: str, value: str, key: str = "") -> bool:
    """Return whether a variable's value is plainly harmless where it is used: in the Compose key ``key``, if any."""
    if key == "image" and "/" in value:
        # The name of an image is sent to its registry, which must not learn a path or a URL.
        return False
    forms = [form for names, form in _FORMS_BY_NAME.items() if re.fullmatch(names, name.lower())]
    return any(re.fullmatch(form, value, re.IGNORECASE) for form in (*forms, FORMS_BY_KEY.get(key, "")))


def is_plain_part(part: str, public_text: str) -> bool:
    """Return whether a part of an address has only usual words, and words of ``public_text``."""
    words, public_words = (set(re.findall(r"[^\W_]+", text)) for text in (part, public_text))
    return all(map(_CONNECTION_WORD.fullmatch, words - public_words))
