"""Turn an application's maintenance page on or off."""

import html
from pathlib import Path

from holdfast.common.errors import UsageError
from holdfast.config.decoding import decode
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.modes import MAINTENANCE_PROGRAM, MAX_PAGE_BYTES, MaintenanceReport
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.opening import connect_to_first
from holdfast.host import records

SWITCH_TIMEOUT_S = 60.0
COMMAND_NOT_FOUND = 127
DEFAULT_MESSAGE = "This site is down for maintenance. Please try again in a few minutes."
_PAGE = """<!doctype html>
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Maintenance</title>
<p style="font: 1.25rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 20vh auto; padding: 1rem">{message}</p>
"""


def make_page(message: str) -> str:
    """Return the standard page with a plain-text message. Raises UsageError if that is too long."""
    return _validate_page(_PAGE.format(message=html.escape(message or DEFAULT_MESSAGE)), "--message")


def read_page(path: Path) -> str:
    """Return the user's own page. Raises UsageError if the edge cannot serve it."""
    try:
        return _validate_page(decode(path.read_bytes()), str(path))
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    except UnicodeError:
        raise UsageError(f"{path}: the page is not UTF-8; save it in that encoding") from None


def _validate_page(page: str, source: str) -> str:
    """Return ``page`` if it is neither empty nor too large. ``source`` names its origin in the error message."""
    if not page.strip():
        raise UsageError(f"{source}: the page is empty")
    if len(page.encode()) > MAX_PAGE_BYTES:
        raise UsageError(
            f"{source}: the page exceeds {MAX_PAGE_BYTES // 1024} KiB; host any images elsewhere, and link to them"
        )
    return page


def component_behind_edge(design: Design, layer: str) -> str:
    """Return the name by which the edge knows an application. Raises UsageError if it serves no visitors."""
    component = design.member_name_for(layer)
    offers = design.declarations[design.members_of(component)[0]].offers
    if not design.spec.of_kind("edge") or not any(isinstance(offer.terms, HttpTerms) for offer in offers):
        raise UsageError(f"{layer} is not behind an edge, so it has neither a maintenance page nor cached files")
    return component


async def set_maintenance_page(cluster: Cluster, layer: str, page: str) -> MaintenanceReport:
    """Show the HTML ``page`` to an application's visitors. An empty ``page`` turns the maintenance page off.

    The command runs on one edge host, which passes the change on to the others. The cluster is not locked, so this
    works during a restore or a failing release. Raises UsageError, RunError, WireError.
    """
    argv = (MAINTENANCE_PROGRAM, "on" if page else "off", component_behind_edge(cluster.design, layer))
    async with connect_to_first(cluster, cluster.design.spec.hosts_of("edge")) as (host, wire):
        result = await wire.run(argv, stdin=page.encode(), timeout_s=SWITCH_TIMEOUT_S)
    if result.exit_code == COMMAND_NOT_FOUND:
        raise RunError(f"{host} cannot show a maintenance page yet; run holdfast apply")
    if result.exit_code:
        raise RunError(f"{host}: {result.stderr.strip()}")
    return records.parse(MaintenanceReport, result.stdout)
