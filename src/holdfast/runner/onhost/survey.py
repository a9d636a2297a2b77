"""How everything on a server is, in one round trip: probes, and units as systemd and the disk know them."""

from concurrent.futures import ThreadPoolExecutor

from holdfast.runner.onhost import observe, units
from holdfast.runner.onhost.basics import Data, Unanswered


def answer(request: Data) -> Data:
    """Return the outputs of probes by key, units that are outdated, and units that do not run though they shall.

    ``unanswered``: why nothing is known of units; the probes count all the same.
    """
    with ThreadPoolExecutor(max_workers=1) as pool:
        asked = pool.submit(units.state_of, request["packages"])
        probes = {"probes": observe.answer(request)}
    try:
        return probes | asked.result()
    except Unanswered as silence:
        return probes | {"outdated": {}, "idle": [], "unanswered": str(silence)}
