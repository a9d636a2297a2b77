"""Which names the next certificate is for: ``names.py CERTIFICATE NAME…`` prints three lines of names.

Those that the certificate has and keeps, new ones, and new ones that DNS does not know. A resolver that is silent for
a second must not cost a site its certificate: so only new names wait for DNS.
"""

import re
import socket
import sys
from collections.abc import Callable, Collection, Iterable

from holdfast.host import commands

# A name that is gone for good makes the authority refuse all of them. So it is given up so long before the end.
LAST_S = 7 * 86400
TIMEOUT_S = 90.0


def sorted_out(
    wanted: Iterable[str], present: Collection[str], lasts: bool, found: Callable[[str], bool | None]
) -> tuple[list[str], list[str], list[str]]:
    """Return names that stay, new ones, and unknown ones. ``found``: what DNS says of one, None when it is silent."""
    kept, new, unknown = list[str](), list[str](), list[str]()
    for name in wanted:
        if name in present and (lasts or found(name) is not False):
            kept.append(name)
        else:
            (new if found(name) else unknown).append(name)
    return kept, new, unknown


def in_dns(name: str) -> bool | None:
    """Return whether there is such a name; None when nobody answers."""
    try:
        return bool(socket.getaddrinfo(name, 443))
    except socket.gaierror as error:
        return False if error.errno == socket.EAI_NONAME else None


def _openssl(certificate: str, *words: str) -> commands.Result:
    return commands.run(("openssl", "x509", "-noout", "-in", certificate, *words), TIMEOUT_S)


def main(certificate: str, *wanted: str) -> None:
    """Print the three lines."""
    present = re.findall(r"dns:([^\s,]+)", _openssl(certificate, "-ext", "subjectAltName").stdout.lower())
    lasts = _openssl(certificate, "-checkend", str(LAST_S)).ok
    for names in sorted_out(wanted, present, lasts, in_dns):
        print(*names)


if __name__ == "__main__":
    main(*sys.argv[1:])
