"""Parse the `debsecan` list of Debian's security tracker, and CISA's list of exploited vulnerabilities."""

import json
import re
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import takewhile

from holdfast.features.audit.facts import InstalledPackage
from holdfast.features.audit.versions import version_sort_key

# The tracker's list for a single Debian release begins with this line. For the format of the list, see the function
# `fetch_data` of debsecan 0.4.20.
FIRST_LINE = "VERSION 1"
# The Debian release in a package version, such as "deb13" in "3.5.1-1+deb13u1".
_RELEASE = re.compile(r"deb\d+")


@dataclass(frozen=True, slots=True)
class Vulnerability:
    """A vulnerability of a source package.

    - ``fixed_version``: the first version with the fix, which all later ones have too; "" if there is none.
    - ``other_fixed_versions``: older versions to which the fix was backported.
    - ``has_update``: whether Debian has published a fixed package for the Debian release that the servers run.
    """

    name: str
    fixed_version: str
    other_fixed_versions: tuple[str, ...]
    has_update: bool

    def affects(self, version: str) -> bool:
        """Return whether ``version`` of the source package is vulnerable."""
        sort_key = version_sort_key(version)
        if self.fixed_version and sort_key >= version_sort_key(self.fixed_version):
            return False
        return not any(
            sort_key == version_sort_key(other_version) or _is_later_in_same_release(version, other_version)
            for other_version in self.other_fixed_versions
        )


def _is_later_in_same_release(version: str, fixed_version: str) -> bool:
    """Return whether ``version`` is ``fixed_version`` or a later one for the same Debian release.

    A later version contains the fix too, but the tracker's list may be too old to name it.
    """
    release = _RELEASE.findall(version)
    return (
        bool(release)
        and release == _RELEASE.findall(fixed_version)
        and version_sort_key(version) >= version_sort_key(fixed_version)
    )


def read_vulnerabilities(data: bytes) -> Mapping[str, tuple[Vulnerability, ...]]:
    """Return the vulnerabilities of each source package. Raises ValueError if ``data`` is not a debsecan list."""
    try:
        lines = iter(zlib.decompress(data).decode().split("\n"))
        if next(lines) != FIRST_LINE:
            raise ValueError("it is not a debsecan list")
        # The list has two sections, vulnerability names and then packages. Each ends with an empty line.
        names = [line.partition(",")[0] for line in takewhile(bool, lines)]
        by_package: dict[str, list[Vulnerability]] = {}
        for line in takewhile(bool, lines):
            package, name_index, flags, fixed_version, other_versions = line.split(",", 4)
            # The four flags are: "B" for a binary package, the urgency, "R" for remotely exploitable, and "F" for a
            # published fix. The tracker never sets "R", because it no longer imports that fact.
            # Binary packages are skipped; only the combined list of all Debian releases has them.
            if flags[0] != "B":
                name, has_update = names[int(name_index)], flags[3] == "F"
                entry = Vulnerability(name, fixed_version, tuple(other_versions.split()), has_update)
                by_package.setdefault(package, []).append(entry)
    except (zlib.error, StopIteration, IndexError, UnicodeDecodeError) as error:
        raise ValueError(f"it cannot be read: {str(error) or 'it is truncated'}") from error
    if not by_package:
        raise ValueError("it lists no packages")
    return {package: tuple(vulnerabilities) for package, vulnerabilities in by_package.items()}


def read_exploited(data: bytes) -> frozenset[str]:
    """Return the CVE names in CISA's catalogue of exploited vulnerabilities. Raises ValueError."""
    try:
        names = frozenset(entry["cveID"] for entry in json.loads(data)["vulnerabilities"])
    except (ValueError, KeyError, TypeError) as error:
        raise ValueError(f"it is not a catalogue of exploited vulnerabilities: {error}") from error
    if not names:
        raise ValueError("it lists no vulnerabilities")
    return names


def source_versions(packages: Iterable[InstalledPackage], kernel: str) -> Mapping[str, str]:
    """Return the installed version of each source package.

    For the source package ``linux``, only the running kernel counts: older kernels stay on the disk, unused.
    """
    versions = {}
    for package in packages:
        if package.name == f"linux-image-{kernel}":
            versions["linux"] = package.version
        elif package.source != "linux" and not package.source.startswith("linux-signed"):
            versions[package.source] = package.source_version
    return versions
