"""How everything on a server is, in one round trip: probes, and units as systemd and the disk know them."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from holdfast.host.files import Refused
from holdfast.runner.onhost import manifests, observe, units
from holdfast.runner.onhost.processes import Unanswered
from holdfast.runner.onhost.protocol import Data


def answer(request: Data) -> Data:
    """Return the outputs of probes by key, units that are outdated or do not run though they shall, and archives.

    ``unanswered``: why nothing is known of units; the probes count all the same.
    """
    with ThreadPoolExecutor(max_workers=2) as pool:
        asked = pool.submit(units.state_of, request["packages"])
        archives = pool.submit(states_of, request["archives"])
        found = {"probes": observe.answer(request), "archives": archives.result()}
    try:
        return found | asked.result()
    except Unanswered as silence:
        return found | {"outdated": {}, "idle": [], "unanswered": str(silence)}


def states_of(archives: dict[str, str]) -> dict[str, Data]:
    """Return the state of archives, which are given by their paths, each with what lies beside it."""
    states: dict[str, Data] = {}
    for path, beside in archives.items():
        # Behind a stranger's link: a plan tells of that, and all else must still be told here.
        with suppress(Refused):
            states[path] = manifests.state_of(Path(path), beside) | {"in_use": manifests.is_live(Path(path))}
    return states
