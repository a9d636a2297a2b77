"""The PHP extensions that a project asks for in its files for Composer."""

import json
from collections.abc import Callable
from contextlib import suppress

from holdfast.config.errors import SourceError

# The extensions that Debian packages under their own names. Composer itself reports any other that is missing.
_PACKAGED = {
    *("amqp", "apcu", "bcmath", "bz2", "curl", "ds", "enchant", "gd", "gmp", "gnupg", "igbinary", "imagick"),
    *("intl", "ldap", "mailparse", "maxminddb", "mbstring", "memcache", "memcached", "mongodb", "msgpack", "oauth"),
    *("odbc", "pgsql", "redis", "snmp", "soap", "sqlite3", "ssh2", "tidy", "uuid", "xml", "xmlrpc", "yaml", "zip"),
}
_PACKAGE_BY_EXTENSION = {
    **{f"ext-{name}": f"php-{name}" for name in _PACKAGED},
    **dict.fromkeys(("ext-dom", "ext-simplexml", "ext-xmlreader", "ext-xmlwriter", "ext-xsl"), "php-xml"),
    **dict.fromkeys(("ext-mysqli", "ext-pdo_mysql"), "php-mysql"),
    "ext-pdo_pgsql": "php-pgsql",
    "ext-pdo_sqlite": "php-sqlite3",
}


def extension_packages(read_file: Callable[[str], str]) -> tuple[str, ...]:
    """Return the Debian packages of the extensions that a project and its locked dependencies require."""
    required: set[str] = set()
    for name in ("composer.json", "composer.lock"):
        # Composer has better messages for a malformed file, and reads one of any size.
        with suppress(SourceError, ValueError, AttributeError, TypeError, RecursionError):
            document = json.loads(read_file(name))
            for package in (document, *document.get("packages", ())):
                required.update(map(str.lower, package.get("require") or ()))
    return tuple(sorted({package for name, package in _PACKAGE_BY_EXTENSION.items() if name in required}))
