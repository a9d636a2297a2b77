"""The guard's rules for an application with the option ``single``, whose web server is called the *instance*.

The guard (`single.py`) runs the instance only while its host holds a lock in the dcs, whose lease it must renew.

Two instances on one volume can corrupt it. It is not enough that the guard kills the old instance before the lease
expires: if the whole host was frozen, the instance resumes before the guard can act. So the kernel enforces the
lease. The *fence* is a packet filter rule with a deadline, which the guard extends at every renewal. Once the
deadline has passed, the fence *closes*: the kernel resets the connections of the instance and of the shared folder.
"""

import time
from math import inf
from pathlib import Path
from typing import NamedTuple

from holdfast.engines.app.service.guard_base import GuardSettings, InstanceSettings, LockStore, log, systemctl
from holdfast.host import commands, interruptions, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, wait_until

# The fence closes `DEADLINE_S` after the last renewal was requested, which is a second before the lease can expire.
INSTANCE_LEASE_S, DEADLINE_S = 8, 7
# For this long, only a preferred host may take a free lock: see `LockPolicy.may_take`. No lease may be longer.
SUCCESSOR_GRACE_S = 10.0
# A shared folder that does not answer within this time counts as unavailable.
FOLDER_TIMEOUT_S = 2.0
# A host gives up the lock after this many restarts of the instance in a row. It does so at most once in
# `FAILURE_MEMORY_S`, so that an instance which fails everywhere does not keep moving.
RESTARTS_MAX, FAILURE_MEMORY_S = 5, 600
# The name under which a `Handover` is stored in the dcs.
HANDOVER_NOTE = "handover"


class Handover(NamedTuple):
    """A planned move: the host that releases the lock, and the one that should take it ("" for any other)."""

    previous_host: str = ""
    successor: str = ""

    def prefers(self, host: str) -> bool:
        """Return whether a host may take the lock at once."""
        return host == self.successor if self.successor else host != self.previous_host


class LockPolicy:
    """The rules for single workers and jobs: any host may take the lock, and only the guard enforces the lease.

    ``poll_s`` is how often a guard without the lock tries to take it. Methods that use the dcs raise DcsError.
    """

    lease_s, poll_s = 10, 2.0

    def __init__(self, store: LockStore) -> None:
        self._store = store
        # The monotonic time since which every look has found the lock free.
        self._free_since = inf

    def may_take(self, is_about_to_restart: bool = False) -> bool:
        """Return whether the lock is free, and either this host is preferred or `SUCCESSOR_GRACE_S` have passed.

        A host that is about to restart is never preferred, so it takes the lock only if no other host does.
        """
        # The wait begins again after a look that fails, because another host may take the lock meanwhile.
        free_since, self._free_since = self._free_since, inf
        if self._store.read("host"):
            return False
        # Every holder stores a handover. If there is none, the dcs may have lost its data, and with it the lock of a
        # host whose programs run until their lease would have expired.
        is_preferred = not is_about_to_restart and bool(self._store.read(HANDOVER_NOTE)) and self._is_preferred()
        self._free_since = min(free_since, time.monotonic())
        return is_preferred or time.monotonic() - self._free_since >= SUCCESSOR_GRACE_S

    def prepare(self) -> None:
        """Store an empty handover after the lock was taken. A former one would delay the next failover."""
        self._free_since = inf
        write_handover(self._store, Handover())

    def permit_start(self, renewed_at: float) -> None:
        """Let the programs start, under a lease whose renewal was requested at the monotonic time ``renewed_at``."""

    def extend(self, _renewed_at: float) -> str:
        """Take note of a renewal. Returns the reason if the programs must be killed nevertheless, else ""."""
        return ""

    def clean_up(self) -> None:
        """Undo `permit_start`. The programs must have ended."""

    def choose_successor(self) -> None:
        """Tell the other guards who should take the lock that this host is about to release."""

    def _is_preferred(self) -> bool:
        return True


class InstancePolicy(LockPolicy):
    """The rules for an instance. Methods that change the fence raise HostError, which ends the guard."""

    # Visitors wait during a takeover, so it is quicker than that of workers.
    lease_s, poll_s = INSTANCE_LEASE_S, 1.0

    def __init__(self, store: LockStore, host: str, settings: InstanceSettings) -> None:
        super().__init__(store)
        self._host, self._settings = host, settings
        self._previous_host, self._is_giving_up = "", False
        # The monotonic time at which the fence closes.
        self._deadline = 0.0

    def prepare(self) -> None:
        """Remember who handed the lock over, before the handover is cleared."""
        self._previous_host, self._is_giving_up = read_handover(self._store).previous_host, False
        super().prepare()

    def permit_start(self, renewed_at: float) -> None:
        """Set the fence's first deadline, and allow the instance's unit to start."""
        self._move_deadline(renewed_at)
        Path(self._settings.permit_file).touch()

    def extend(self, renewed_at: float) -> str:
        """Move the fence's deadline, unless it has passed or the instance keeps exiting."""
        # The packet filter counts whole seconds, so the fence may have closed up to a second early.
        if time.monotonic() > self._deadline - 1:
            return "the lease was renewed too late, and the instance may have lost its connections"
        self._move_deadline(renewed_at)
        if self._keeps_exiting() and not has_failed_recently(self._settings):
            Path(self._settings.failure_file).touch()
            self._is_giving_up = True
            return "the instance keeps exiting on this host"
        return ""

    def clean_up(self) -> None:
        """Remove the fence, so that the host's other applications can use the shared folder again."""
        Path(self._settings.permit_file).unlink(missing_ok=True)
        commands.run(("nft", "delete", "table", "inet", self._settings.fence_table), FOREVER)

    def choose_successor(self) -> None:
        """Name the previous host as successor if the instance fails here, or this host if the guard restarts."""
        if self._is_giving_up:
            successor = "" if self._previous_host == self._host else self._previous_host
            write_handover(self._store, Handover(self._host, successor))
        elif "restart" in systemctl("list-jobs", "--no-legend", self._settings.guard_unit).split():
            # Keep the instance here: a restart loads new settings, which the other hosts may not have yet.
            write_handover(self._store, Handover(self._host, self._host))

    def _is_preferred(self) -> bool:
        return read_handover(self._store).prefers(self._host) and self._has_shared_folders()

    def _has_shared_folders(self) -> bool:
        folders = self._settings.shared_folders
        return not folders or commands.run(("stat", "--file-system", *folders), FOLDER_TIMEOUT_S).exit_code == 0

    def _move_deadline(self, renewed_at: float) -> None:
        self._deadline = renewed_at + DEADLINE_S
        # Pass an absolute time, so that a freeze of the host before the command runs cannot postpone the deadline.
        # Likewise, the wall clock is read before the monotonic one: a freeze in between makes the deadline earlier.
        deadline_unix_s = int(time.time() + self._deadline - time.monotonic())
        argv = ("nft", "--define", f"deadline={deadline_unix_s}", "--file", self._settings.fence_file)
        # No timeout: systemd's watchdog ends a guard that hangs.
        commands.output(argv, FOREVER)

    def _keeps_exiting(self) -> bool:
        lines = systemctl("show", "--property=SubState,NRestarts", self._settings.unit).splitlines()
        properties = {name: value for name, _, value in (line.partition("=") for line in lines)}
        return properties.get("SubState") == "auto-restart" and int(properties["NRestarts"]) >= RESTARTS_MAX


def choose_policy(settings: GuardSettings, store: LockStore) -> LockPolicy:
    """Return the rules for the programs that a guard runs."""
    return InstancePolicy(store, settings.host, settings.instance) if settings.instance else LockPolicy(store)


def read_handover(store: LockStore) -> Handover:
    """Return the planned move; an empty one if there is none, or if the note is unreadable. Raises DcsError."""
    try:
        return records.parse(Handover, store.read(HANDOVER_NOTE))
    except ValueError:
        return Handover()


def write_handover(store: LockStore, handover: Handover) -> None:
    """Store a planned move. Raises DcsError."""
    store.write(HANDOVER_NOTE, records.to_json(handover))


def has_failed_recently(settings: InstanceSettings) -> bool:
    """Return whether this host has given up the lock within the last `FAILURE_MEMORY_S`."""
    failure_file = Path(settings.failure_file)
    return failure_file.exists() and time.time() - failure_file.stat().st_mtime < FAILURE_MEMORY_S


def move_instance(settings: GuardSettings, successor: str) -> None:
    """Stop the instance gracefully, and leave the lock to ``successor``, or to any other host if that is "".

    Does nothing on a host that does not hold the lock. If no other host takes the lock, this one takes it again.
    Raises DcsError, HostError.
    """
    store = LockStore(settings)
    if not settings.instance or store.read("host") != settings.host:
        return
    write_handover(store, Handover(settings.host, successor))
    started_s = time.time()
    # Not `systemctl restart`, which keeps the instance here.
    systemctl("stop", settings.instance.guard_unit)
    commands.systemctl("start", settings.instance.guard_unit).stdout_or_raise()
    holder = wait_until("a host to take the lock", lambda: store.read("host"), 2 * SUCCESSOR_GRACE_S)
    if holder == settings.host or successor not in ("", holder):
        raise HostError(f"{successor or 'another host'} did not take over; `holdfast status` shows why")
    # The operator is shown only the last line.
    log(". ".join((f"the instance starts on {holder}", *interruptions.take(started_s))))
