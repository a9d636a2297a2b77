"""How a program on a server learns which site is in charge, and tells the other site about its data."""

import time
from pathlib import Path

from holdfast.host import files, records
from holdfast.host.errors import Failed
from holdfast.model.site_state import FRESH_S, REPORTS, VIEW, Report, SiteView


def view() -> SiteView:
    """Return what this host knows of both sites now.

    Raises Failed if that is missing, malformed or older than `FRESH_S`: the other site may have taken over since.
    """
    try:
        found = records.read(SiteView, Path(VIEW))
    except (OSError, records.Malformed) as error:
        raise Failed(f"holdfast-site does not say which site is in charge: {error}") from error
    if time.time() - found.at > FRESH_S:
        raise Failed("holdfast-site does not say which site is in charge")
    return found


def report(layer: str, own: Report | None) -> None:
    """Publish this host's report on a layer, or withdraw it (None). It expires after `FRESH_S`. Raises OSError."""
    if own:
        records.write(_path(layer), own)
    else:
        files.remove(_path(layer))


def fresh_report(layer: str) -> Report | None:
    """Return this host's report on a layer; None if it is missing, malformed or has expired."""
    try:
        is_fresh = time.time() - _path(layer).stat().st_mtime < FRESH_S
        return records.read(Report, _path(layer)) if is_fresh else None
    except (OSError, records.Malformed):
        return None


def _path(layer: str) -> Path:
    return Path(REPORTS, layer, "report.json")
