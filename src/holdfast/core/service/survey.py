"""Collect a server's health in one request: its probes' results, its systemd units and its unpacked releases."""

from contextlib import suppress
from pathlib import Path

from holdfast.core.service import manifests, observe, units
from holdfast.core.service.processes import NoAnswerError
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import SurveyRequest
from holdfast.host.files import UnsafePathError
from holdfast.host.ledger import read_ledger
from holdfast.host.probe_runner import ForkedCall


def answer(request: SurveyRequest) -> Data:
    """Return probe answers by key, the units that are outdated or unexpectedly stopped, and the archives' states.

    ``installed`` is a summary of the ledger. If systemd does not answer, ``units_error`` gives the reason. The probe
    answers are still valid then.
    """
    probing = ForkedCall(lambda: observe.answer({"probes": request["probes"]}))
    archives = read_archive_states(request["archives"])
    try:
        unit_states = units.check_units(request["packages"])
    except NoAnswerError as error:
        unit_states = {"outdated": {}, "stopped_units": [], "units_error": str(error)}
    return {"probes": probing.wait_for_result(), "archives": archives, "installed": read_installed()} | unit_states


def read_installed() -> Data:
    """Return the last design that was applied, and the members and units in the ledger; {} if it is unreadable."""
    try:
        ledger = read_ledger()
    except (OSError, ValueError):
        return {}
    members = {entry["member"] for entry in ledger["files"].values()}
    return {"design": ledger["design"], "members": sorted(members), "units": sorted(ledger["units"])}


def read_archive_states(archives: dict[str, str]) -> dict[str, Data]:
    """Return the state of each archive, by path.

    An archive is an unpacked release, or its unpacked dependencies. ``archives`` maps the path of each to the
    directory of the dependencies that it links to, or to "".
    """
    states: dict[str, Data] = {}
    for path, dependencies_dir in archives.items():
        # Skip a path that leads through an untrusted symbolic link, so that the other archives are still reported.
        # `holdfast plan` reports such links.
        with suppress(UnsafePathError):
            folder = Path(path)
            states[path] = manifests.state_of(folder, dependencies_dir) | {"in_use": manifests.is_live(folder)}
    return states
