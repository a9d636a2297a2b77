"""Running a drill on a lab cluster and checking its verdict."""

import json
from typing import Any

from tests.support.cpu_steal import LossError
from tests.support.lab.cluster import Done, LabCluster
from tests.support.lab.measurements import Measured

# What the shop promises never to lose; a cache is none of it.
SAFE = ("write order", "sql write")


def played(cluster: LabCluster, measured: Measured, name: str, expect: int = 0) -> dict[str, Any]:
    """Run a drill and return its record."""
    done = cluster.holdfast("drill", "run", name, "--seed", "7", "-o", "json", expect=None, timeout_s=400)
    return judged(done, measured, expect)


def judged(done: Done, measured: Measured, expect: int = 0) -> dict[str, Any]:
    """Return the record of a drill that lost nothing and ended as expected."""
    assert done.returncode in (0, 4, 5), done.stderr
    record: dict[str, Any] = json.loads(done.stdout)
    if lost := {path["name"]: path["lost"] for path in record["paths"] if path["lost"] and path["name"] in SAFE}:
        raise LossError(lost)
    # A cache may lose what it was in the middle of, and on a computer without processors that is much.
    broken = {each["rule"]: each["text"] for each in record["checks"] if each["verdict"] == "broken"}
    if unsafe := {rule: text for rule, text in broken.items() if not rule.startswith("cache")}:
        raise LossError(unsafe)
    with measured.in_time():
        assert done.returncode == expect, (record["reason"], record["by_hand"], record["promises"], record["faults"])
    return record
