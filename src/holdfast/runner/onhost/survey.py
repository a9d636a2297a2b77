"""Survey a server in one round trip: its probes, units and archives."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from holdfast.host.files import UnsafePathError
from holdfast.host.probe_runner import ForkedCall
from holdfast.runner.onhost import manifests, observe, units
from holdfast.runner.onhost.processes import NoAnswerError
from holdfast.runner.onhost.protocol import Data


def answer(request: Data) -> Data:
    """Return probe answers by key, the units that are outdated or unexpectedly stopped, and the archives' states.

    If systemd does not answer, ``units_error`` gives the reason. The probe answers are still valid then.
    """
    # Fork before any thread exists.
    probing = ForkedCall(lambda: observe.answer(request))
    with ThreadPoolExecutor(max_workers=2) as pool:
        unit_states = pool.submit(units.check_units, request["packages"])
        archives = pool.submit(read_archive_states, request["archives"])
        result = {"probes": probing.wait_for_result(), "archives": archives.result()}
    try:
        return result | unit_states.result()
    except NoAnswerError as error:
        return result | {"outdated": {}, "stopped_units": [], "units_error": str(error)}


def read_archive_states(archives: dict[str, str]) -> dict[str, Data]:
    """Return the state of each archive, by path.

    ``archives`` maps the path of each archive to its ``dependencies_dir``; see `manifests.state_of`.
    """
    states: dict[str, Data] = {}
    for path, dependencies_dir in archives.items():
        # Skip a path that leads through an untrusted link, so that the other archives are still reported. A plan
        # shows that problem.
        with suppress(UnsafePathError):
            folder = Path(path)
            states[path] = manifests.state_of(folder, dependencies_dir) | {"in_use": manifests.is_live(folder)}
    return states
