"""Programs as Debian ships them, on three hosts: `examples/packages`, with backups and a PostgreSQL extension.

The layer `database` is PostgreSQL, and `mariadb` is MariaDB.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.lab.cluster import IGNORED, KEPT_LAB, LabCluster, a_shop
from tests.support.lab.traces import traces
from tests.support.project import ROOT

EXAMPLE = ROOT / "examples/packages"
# The layers of the applications. Their databases and owners are called app_NAME.
ON_MARIADB, ON_POSTGRES = "redmine", "mailboxes"
# The image has Ruby on Rails and both databases; Redmine's first migration makes its tables one change at a time.
IMAGE_TIMEOUT_S, APPLY_TIMEOUT_S = 1800.0, 1800.0


def programs_spec() -> str:
    """Return the example's cluster file, in a network of its own."""
    text = (EXAMPLE / "cluster.yaml").read_text().replace("10.77.0.", "10.80.9.")
    assert text.count("  database: {}\n") == 1
    return text.replace("  database: {}\n", "  database: {extensions: [vector]}\n")


@pytest.fixture(scope="session")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """The cluster, applied and healthy; see `KEPT_LAB`."""
    folder = Path(KEPT_LAB, "programs") if KEPT_LAB else tmp_path_factory.mktemp("programs")
    shutil.copytree(EXAMPLE, folder, ignore=IGNORED, dirs_exist_ok=True)
    made = a_shop(folder, programs_spec())
    if not KEPT_LAB:
        made.holdfast("lab", "down")
    try:
        made.holdfast("lab", "up", timeout_s=IMAGE_TIMEOUT_S)
        # A kept one may just be starting: a plan that is made meanwhile is soon stale.
        if made.authority.exists():
            with suppress(pytest.fail.Exception):
                made.ready(60.0)
        made.holdfast("apply", "-y", "--timeout", "600", timeout_s=APPLY_TIMEOUT_S)
        made.ready(300.0)
        yield made
    finally:
        if not KEPT_LAB:
            made.holdfast("lab", "down")
    assert KEPT_LAB or traces(made.lab) == []
