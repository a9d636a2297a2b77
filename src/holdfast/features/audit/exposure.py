"""Send each server its *exposure*: a report of the urgent vulnerabilities in the packages that it has installed.

The server stores the report, so that its status and alerts show the vulnerabilities until it is patched.
"""

from dataclasses import dataclass, replace
from typing import Any

from holdfast.features.audit.facts import InstalledPackage
from holdfast.features.audit.lists import EXPLOITED_FILE, VulnerabilityLists
from holdfast.features.audit.packages import urgent_vulnerabilities
from holdfast.features.audit.tracker import source_versions
from holdfast.features.patch.engine.build import STATE_FOLDER
from holdfast.features.patch.orders import ANSWER_TIMEOUT_S, call_patch_tool
from holdfast.host import records
from holdfast.ssh.connection import Wire


@dataclass(frozen=True, slots=True)
class InstalledSoftware:
    """The packages of a server, and the kernel that it runs."""

    packages: tuple[InstalledPackage, ...]
    kernel: str


def build_exposure_report(installed: InstalledSoftware, lists: VulnerabilityLists) -> dict[str, Any]:
    """Return an entry for each installed source package that has urgent vulnerabilities.

    - ``version``: the installed version. For the kernel, it is the release that is running.
    - ``exploited``: the names of the vulnerabilities that are known to be exploited.
    - ``remote``: always empty. The health checks of a server that still runs version 1.1 read this key.
    - ``as_of``: the date of the oldest vulnerability list that was used.
    """
    return {
        source: {
            "version": installed.kernel if source == "linux" else version,
            "exploited": sorted(
                vulnerability.name for vulnerability in vulnerabilities if vulnerability.name in lists.exploited_names
            ),
            "remote": [],
            "as_of": f"{min(lists.dates.values()):%Y-%m-%d}",
        }
        for source, version, vulnerabilities in urgent_vulnerabilities(installed.packages, installed.kernel, lists)
    }


def _renew_report(stored: dict[str, Any], installed: InstalledSoftware, lists: VulnerabilityLists) -> dict[str, Any]:
    """Return a new report that keeps the exploited vulnerabilities which missing or older lists cannot know."""
    as_of = f"{min(lists.dates.values()):%Y-%m-%d}" if EXPLOITED_FILE in lists.dates else ""
    newer_entries = {
        source: entry for source, entry in stored.items() if entry["exploited"] and entry["as_of"] > as_of
    }
    exploited_names = lists.exploited_names.union(*(entry["exploited"] for entry in newer_entries.values()))
    report = build_exposure_report(installed, replace(lists, exploited_names=exploited_names))
    versions = {**source_versions(installed.packages, installed.kernel), "linux": installed.kernel}
    return report | {
        source: entry for source, entry in newer_entries.items() if entry["version"] == versions.get(source)
    }


async def send_exposure(wire: Wire, lists: VulnerabilityLists) -> dict[str, Any]:
    """Send a server its exposure report, and return the report.

    If Debian's security tracker could not be read, nothing is sent, and the server keeps its previous report. Raises
    HelperError or WireError if a request fails, and MalformedError if the server's answer is unreadable.
    """
    if lists.tracker_file not in lists.dates:
        return {}
    installed = records.parse(InstalledSoftware, await call_patch_tool(wire, "installed", {}))
    stored = await wire.run(("cat", f"{STATE_FOLDER}/holes.json"), timeout_s=ANSWER_TIMEOUT_S)
    stored_report = {} if stored.exit_code else records.parse(dict[str, Any], stored.stdout)
    report = _renew_report(stored_report, installed, lists)
    # "holes" is the subcommand of the server's patch tool that stores the report.
    await call_patch_tool(wire, "holes", report)
    return report
