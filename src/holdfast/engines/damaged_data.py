"""Quarantine of data that a power cut has damaged, so that the engine can start with the rest.

Use it only for engines whose data also exists on another server. `PROGRAM` moves the damaged entries of a data
folder into FOLDER.damaged. `engines/system/base` installs that program on every host.
"""

from functools import partial

from holdfast.common.quoting import AS_ROOT, systemd_word
from holdfast.core.contract.probes import Probe, host_state, read_quarantine

PROGRAM = "/usr/local/lib/holdfast/put-aside"


def quarantine_setting(unit: str, user: str, folder: str, error_pattern: str, *names: str, test: str = "") -> str:
    """Return the unit setting that quarantines damaged entries of ``folder`` before each start.

    The data counts as damaged if ``error_pattern`` matches the engine's last output. The first of these rules that
    selects any entries decides which ones are moved:

    1. the entries that the output names;
    2. the entries for which the program ``test`` fails, when it is run with the path of each one;
    3. the entries listed in ``names``.
    """
    arguments = " ".join(map(systemd_word, (unit, user, folder, error_pattern, test, *names)))
    return f"ExecStartPre=-{AS_ROOT} INVOCATION_ID=${{INVOCATION_ID}} {PROGRAM} {arguments}"


def quarantine_probe(folder: str, unit: str) -> Probe:
    """Return the probe that reports the quarantined entries of ``folder``."""
    collector = host_state(listings={"entries": f"{folder}.damaged/*"})
    return Probe("damaged", collector, partial(read_quarantine, folder=f"{folder}.damaged"), units=(unit,))
