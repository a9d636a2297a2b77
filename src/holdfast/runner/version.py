"""Prevent an older version of Holdfast from changing a cluster that a newer version has changed."""

import re
from collections.abc import Mapping
from typing import Any

from holdfast import __version__
from holdfast.runner.errors import RunError

# The end of every message that refuses a state or host from version 0.1.0.
OBSOLETE_VERSION = (
    "Holdfast 0.1.0, which is no longer supported: update the cluster with Holdfast 1.0.0 first. Nothing was changed"
)


def refuse_newer(host: str, applied_by: str) -> None:
    """Raise RunError if a newer version of Holdfast has changed a host. ``applied_by`` is that version, or "".

    An older version would reinstall its own older programs, and remove files and services that it does not know.
    """
    if _parse_version(applied_by) > _parse_version(__version__):
        raise RunError(
            f"{host} was last changed by Holdfast {applied_by}, and this is Holdfast {__version__}: "
            f"install {applied_by} or newer. Nothing was changed"
        )


def has_old_defaults(ledger: Mapping[str, Any]) -> bool:
    """Return whether a host's last complete apply was made before version 2.0, which changed many defaults."""
    return bool(ledger["design"]) and _parse_version(ledger.get("design_version", "")) < (2, 0)


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])
