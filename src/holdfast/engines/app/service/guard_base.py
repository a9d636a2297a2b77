"""Settings, the lock in the dcs, and systemd helpers for the guard.

The *guard* (`single.py`) runs on each host of an application. It ensures that certain programs run on only one host
at a time: the host that holds the lock. It reaches the dcs through services called *brokers*.
"""

import time
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.running_work import HOST_LEAVING_FILE, RESTARTING_FOLDER, RESTARTING_VALID_S
from holdfast.host import commands
from holdfast.host.dcs import DcsGateway
from holdfast.host.peers import client_tls_context
from holdfast.host.waiting import FOREVER

JsonObject = dict[str, Any]
REQUEST_TIMEOUT_S = 0.6
# Taking the lock gets a longer timeout: it needs two disk writes in the dcs, and if the response is missed, the lock
# stays taken until the lease ends.
TAKE_TIMEOUT_S = 2.0


@stored_keys(calendar="at")
class Job(NamedTuple):
    """A scheduled job: its calendar expression, its unit, and how long a restart waits for it."""

    calendar: str
    unit: str
    stop_within_s: int

    @property
    def further_units(self) -> str:
        """The pattern of the units for runs that begin while an earlier one has background processes."""
        return self.unit.replace(".service", "@*.service")


class InstanceSettings(NamedTuple):
    """Settings for an application with the option ``single``, whose web server is called the *instance*.

    - ``unit``, ``guard_unit``: the units of the web server and of the guard.
    - ``fence_file``, ``fence_table``: the nftables rules that reset the instance's connections once a deadline has
      passed, and the table that holds those rules.
    - ``permit_file``: exists while this host holds the lock. Without it the web server's unit does not start.
    - ``failure_file``: is touched when this host gives up the lock because the web server keeps exiting.
    - ``shared_folders``: the directories that the instance needs.
    """

    unit: str
    guard_unit: str
    fence_file: str
    fence_table: str
    permit_file: str
    failure_file: str
    shared_folders: tuple[str, ...] = ()


@stored_keys(tls_dir="tls")
class GuardSettings(NamedTuple):
    """The guard's settings.

    - ``lock``: the name of the lock.
    - ``tls_dir``: the folder with the guard's certificates.
    - ``endpoints``: the addresses of the brokers.
    - ``target``: the systemd target that groups the ``units`` that run on one host only.
    - ``instance``: None unless the web server is among those units.
    """

    lock: str
    host: str
    tls_dir: str
    endpoints: list[str]
    target: str
    units: list[str]
    jobs: dict[str, Job]
    instance: InstanceSettings | None = None


class LockStore:
    """The application's lock and job records in the dcs, accessed through the brokers: see `LockTerms`."""

    def __init__(self, settings: GuardSettings) -> None:
        # Certificates are read again for each connection.
        self._brokers = DcsGateway(
            settings.endpoints, "", lambda: client_tls_context(settings.tls_dir), timeout_s=REQUEST_TIMEOUT_S
        )
        self._lock = settings.lock

    def take(self, lease_s: int) -> str:
        """Take the lock and return its lease, or "" if another host was faster. Raises DcsError."""
        # Ask only the first broker. It has just answered, because brokers that fail move to the end of the list.
        broker = DcsGateway(self._brokers.endpoints[:1], "", self._brokers.context, timeout_s=TAKE_TIMEOUT_S)
        return str(broker.post("/take", {"lock": self._lock, "lease_s": lease_s})["lease"])

    def renew(self, lease: str) -> bool:
        """Renew a lease; return False when it has ended. Raises DcsError."""
        return bool(self._post("/renew", lease=lease)["held"])

    def release(self, lease: str) -> None:
        """End a lease. Raises DcsError."""
        self._post("/release", lease=lease)

    def read(self, name: str) -> str:
        """Return the text stored under a name, or "" if there is none. Raises DcsError."""
        return str(self._post("/read", name=name)["text"])

    def write(self, name: str, text: str) -> None:
        """Store a text under a name. Raises DcsError."""
        self._post("/write", name=name, text=text)

    def _post(self, path: str, **fields: str) -> JsonObject:
        return self._brokers.post(path, {"lock": self._lock} | fields)


def restart_marker(settings: GuardSettings) -> Path:
    """Return the file by which a command announces that it will restart the application on this host."""
    return Path(RESTARTING_FOLDER, settings.lock)


def is_about_to_restart(settings: GuardSettings) -> bool:
    """Return whether a patch or a command will soon stop the application here, so that no new work should begin."""
    try:
        is_announced = abs(time.time() - restart_marker(settings).stat().st_mtime) < RESTARTING_VALID_S
    except FileNotFoundError:
        is_announced = False
    return is_announced or Path(HOST_LEAVING_FILE).exists()


def systemctl(*arguments: str) -> str:
    """Run systemctl and return its stdout, even if it fails.

    Raises HostError only if systemctl cannot be started. The guard then exits, and systemd kills the guarded units.
    """
    # No timeout: `systemctl stop` waits for a running job, and systemd's watchdog ends a guard that hangs.
    result = commands.systemctl(*arguments, timeout_s=FOREVER)
    return result.stdout_or_raise() if result.exit_code == commands.NOT_FOUND else result.stdout


def log(text: str) -> None:
    """Print a line at once. Under systemd it goes to the journal."""
    print(text, flush=True)
