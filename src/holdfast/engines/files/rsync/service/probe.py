"""Collect the state of the mirror, the service that copies the other site's shared folder to this site."""

import os
from collections.abc import Sequence
from contextlib import suppress

from holdfast.host.collectors import Data, read_host_state, read_mtimes


def collect(units: Sequence[str], failure_file: str, lost_pattern: str) -> Data:
    """Return the states of ``units``, and two more values.

    - "failure": the text of ``failure_file``.
    - "lost": the first folder that matches ``lost_pattern`` and has files, or "". After a forced failover, the mirror
      uses such folders to keep the files that the other site never received.
    """
    lost_folder = ""
    # Ignore a broken mount, which the shared folder's own probe reports.
    with suppress(OSError):
        lost_folder = next(filter(_has_files, read_mtimes(lost_pattern)), "")
    return read_host_state(units, texts={"failure": failure_file}) | {"lost": lost_folder}


def _has_files(folder: str) -> bool:
    return any(names for _, _, names, _ in os.fwalk(folder))
