"""Exchange state with the service holdfast-site, which coordinates the two sites of a cluster.

The service writes a *view* that says which site is in charge, that is, accepts writes. Each layer on this host, such
as a database, writes a *report* on the state of its data, which the service passes on to the other site.
"""

import time
from pathlib import Path

from holdfast.core.contract.hooks.site_state import FRESH_S, REPORTS_FOLDER, VIEW_FILE, Report, SiteView
from holdfast.host import files, records
from holdfast.host.errors import HostError


def read_view() -> SiteView:
    """Return this host's current view of both sites.

    Raises HostError if the view is missing, malformed or older than `FRESH_S`. An old view cannot be trusted, because
    the other site may have taken over in the meantime.
    """
    try:
        site_view = records.read(SiteView, Path(VIEW_FILE))
    except (OSError, records.MalformedError) as error:
        raise HostError(f"the service holdfast-site does not report which site is in charge: {error}") from error
    if time.time() - site_view.at > FRESH_S:
        raise HostError("the service holdfast-site does not report which site is in charge: its last report is stale")
    return site_view


def publish_report(layer: str, layer_report: Report | None) -> None:
    """Publish this host's report on a layer, or withdraw the report if ``layer_report`` is None.

    A report expires after `FRESH_S`. Raises OSError.
    """
    if layer_report:
        records.write(_report_path(layer), layer_report)
    else:
        files.remove(_report_path(layer))


def read_fresh_report(layer: str) -> Report | None:
    """Return this host's report on a layer; None if it is missing, malformed or has expired."""
    try:
        is_fresh = time.time() - _report_path(layer).stat().st_mtime < FRESH_S
        return records.read(Report, _report_path(layer)) if is_fresh else None
    except (OSError, records.MalformedError):
        return None


def _report_path(layer: str) -> Path:
    return Path(REPORTS_FOLDER, layer, "report.json")
