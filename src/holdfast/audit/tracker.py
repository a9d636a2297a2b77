"""Vulnerabilities, as Debian's security tracker lists them for `debsecan`, and CISA's exploited ones. Pure."""

import json
import re
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from holdfast.audit.facts import InstalledPackage
from holdfast.audit.versions import order_of

# A list for one release; see the function `fetch_data` of debsecan 0.4.20.
FIRST_LINE = "VERSION 1"
_RELEASE = re.compile(r"deb\d+")


@dataclass(frozen=True, slots=True)
class Vulnerability:
    """A vulnerability of a source package. It is fixed from the version ``fixed`` on ("" never), and in ``others``.

    ``remote``: it can be exploited over the network. ``has_update``: Debian has an update for this release.
    """

    name: str
    fixed: str
    others: tuple[str, ...]
    remote: bool
    has_update: bool

    def affects(self, version: str) -> bool:
        """Return whether a version has it."""
        own = order_of(version)
        if self.fixed and own >= order_of(self.fixed):
            return False
        return not any(own == order_of(each) or _later_of_same(version, each) for each in self.others)


def _later_of_same(version: str, fixed: str) -> bool:
    """Return whether a version came after a fixed one of the same Debian: the list may be older than both."""
    release = _RELEASE.findall(version)
    return bool(release) and release == _RELEASE.findall(fixed) and order_of(version) >= order_of(fixed)


def read_vulnerabilities(data: bytes) -> Mapping[str, tuple[Vulnerability, ...]]:
    """Return the vulnerabilities of each source package. Raises ValueError unless this is the tracker's list."""
    try:
        lines = iter(zlib.decompress(data).decode().split("\n"))
        if next(lines) != FIRST_LINE:
            raise ValueError("it is not a debsecan list")
        names = [line.partition(",")[0] for line in iter(lines.__next__, "")]
        found: dict[str, list[Vulnerability]] = {}
        for line in iter(lines.__next__, ""):
            package, number, flags, fixed, others = line.split(",", 4)
            # Other vulnerabilities are of a binary package: only lists for all releases have them.
            if flags[0] != "B":
                entry = Vulnerability(
                    names[int(number)], fixed, tuple(others.split()), flags[2] == "R", flags[3] == "F"
                )
                found.setdefault(package, []).append(entry)
    except (zlib.error, StopIteration, IndexError, UnicodeDecodeError) as error:
        raise ValueError(f"it cannot be read: {error or 'it ends too early'}") from error
    if not found:
        raise ValueError("it names no package")
    return {package: tuple(vulnerabilities) for package, vulnerabilities in found.items()}


def read_exploited(data: bytes) -> frozenset[str]:
    """Return the CVE names in CISA's catalogue of exploited vulnerabilities. Raises ValueError."""
    try:
        return frozenset(each["cveID"] for each in json.loads(data)["vulnerabilities"])
    except (ValueError, KeyError, TypeError) as error:
        raise ValueError(f"it is not a catalogue of exploited vulnerabilities: {error}") from error


def sources(packages: Iterable[InstalledPackage], kernel: str) -> Mapping[str, str]:
    """Return the versions of the sources of what is installed.

    Only the running kernel counts: old ones stay on the disk, unused.
    """
    found = {}
    for each in packages:
        if each.name == f"linux-image-{kernel}":
            found["linux"] = each.version
        elif each.source != "linux" and not each.source.startswith("linux-signed"):
            found[each.source] = each.source_version
    return found
