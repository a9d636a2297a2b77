"""What a power cut leaves of an engine's data: damaged parts are put aside, and the engine runs with the rest.

That is for engines whose data another server has, too. The program is on every host; see `components/base`.
"""

from functools import partial

from holdfast.model.probes import Probe, read_aside
from holdfast.model.quoting import AS_ROOT, systemd_word

PROGRAM = "/usr/local/lib/holdfast/put-aside"


def put_aside(unit: str, user: str, folder: str, said: str, *names: str, test: str = "") -> str:
    """Return the setting of a unit that looks after a folder before each start.

    ``said``: a pattern of the engine's last words when something there is damaged. When these name nothing in the
    folder, what fails ``test`` is put aside, a program that gets a path; when that is nothing, ``names``.
    """
    words = " ".join(map(systemd_word, (unit, user, folder, said, test, *names)))
    return f"ExecStartPre=-{AS_ROOT} INVOCATION_ID=${{INVOCATION_ID}} {PROGRAM} {words}"


def aside(folder: str, unit: str) -> Probe:
    """Return the probe that tells what was put aside of a folder."""
    ask = f'ls -A "{folder}.damaged" 2>/dev/null || true'
    return Probe("damaged", ("sh", "-c", ask), partial(read_aside, folder=f"{folder}.damaged"), units=(unit,))
