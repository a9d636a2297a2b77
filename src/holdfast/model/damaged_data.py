"""Quarantine of data that a power cut has damaged, so that the engine can start with the rest.

Only for engines whose data also exists on another server. The program is on every host; see `components/base`.
"""

from functools import partial

from holdfast.model.probes import Probe, read_aside
from holdfast.model.quoting import AS_ROOT, systemd_word

PROGRAM = "/usr/local/lib/holdfast/put-aside"


def quarantine_setting(unit: str, user: str, folder: str, error_pattern: str, *names: str, test: str = "") -> str:
    """Return the unit setting that quarantines damaged entries of ``folder`` before each start.

    ``error_pattern`` matches the engine's last output if the data is damaged. The entries that this output names are
    moved. Failing that, those for which the program ``test`` fails (it gets the path); failing that, ``names``.
    """
    arguments = " ".join(map(systemd_word, (unit, user, folder, error_pattern, test, *names)))
    return f"ExecStartPre=-{AS_ROOT} INVOCATION_ID=${{INVOCATION_ID}} {PROGRAM} {arguments}"


def quarantine_probe(folder: str, unit: str) -> Probe:
    """Return the probe that reports the quarantined entries of ``folder``."""
    script = f'ls -A "{folder}.damaged" 2>/dev/null || true'
    return Probe("damaged", ("sh", "-c", script), partial(read_aside, folder=f"{folder}.damaged"), units=(unit,))
