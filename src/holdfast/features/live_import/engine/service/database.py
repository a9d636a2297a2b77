"""Replicate the old server's database during a live import, while this host runs the database's leader.

The engine's `Follower` does the replicating. The import's state is in the cutover record
(`features/live_import/cutover_state.py`), which the old server keeps. In some states, this job must vote: it reports
that its work is done, or has failed.
"""

import time
from dataclasses import replace
from importlib import import_module

from holdfast.catalog import locate_module
from holdfast.core.contract.hooks.live_import import Command, Follower, FollowState
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import DATABASE_JOB, Record
from holdfast.host.errors import HostError
from holdfast.host.shells import LocalShell

from .link import Link, LinkError, open_link
from .settings import ImporterSettings, Reports

INTERVAL_S = 2.0


class DatabaseJob:
    """The job that replicates the database.

    It also implements `Shell`: the follower runs commands on the old server through this object, and so can continue
    after a reconnection.
    """

    def __init__(self, settings: ImporterSettings, reports: Reports) -> None:
        assert settings.database
        self._settings, self._reports, self._is_stopped = settings, reports, False
        self._link: Link | None = None
        module, _, class_name = settings.database.follower.partition(":")
        job = replace(settings.database.job, password=(settings.config_folder / "password").read_text())
        self.follower: Follower = getattr(import_module(locate_module(module)), class_name)(job, self, LocalShell())

    def run(self, command: Command) -> str:
        """See `Shell.run`."""
        if not self._link:
            raise LinkError("there is no connection to the old server")
        return self._link.run(command)

    def follow(self) -> None:
        """Replicate until the cutover is committed, and then stop the follower. Raises HostError, OSError."""
        if not self._settings.opened_file.exists():
            with open_link(self._settings) as self._link:
                while (record := self.step(self._link)).state != cutover_state.COMMITTED:
                    record = self._link.watch(record, INTERVAL_S)
                    # The database has no work in these states. Skip `step` to save time, since visitors are waiting.
                    while record.state in (cutover_state.HOLDING, cutover_state.CLOSING):
                        record = self._link.watch(record, INTERVAL_S)
        if not self._is_stopped and self.follower.is_leader():
            self.follower.stop(keep_data=True)
            self._is_stopped = True
        self._reports.withdraw(DATABASE_JOB)

    def step(self, link: Link) -> Record:
        """Read the cutover record, do the work for its state, and return the record. Raises HostError, OSError."""
        # Check the leadership before reading the record. In the reverse order, the former leader could commit the
        # cutover between the two calls, and this host would then act on an outdated record.
        is_leader = self.follower.is_leader()
        record = link.watch()
        if not is_leader or record.state == cutover_state.ABORTED:
            self._reports.withdraw(DATABASE_JOB)
        elif record.state == cutover_state.FOLLOWING:
            self._reports.publish(DATABASE_JOB, self.follower.follow())
        elif record.state in (cutover_state.VERIFYING, cutover_state.FENCED) and DATABASE_JOB in record.missing_jobs:
            self._vote(link, record)
        return record

    def _vote(self, link: Link, record: Record) -> None:
        """Apply the last changes (in the state FENCED) or verify the copy (VERIFYING), and report the result."""
        started_s = time.monotonic()
        try:
            if record.state == cutover_state.FENCED:
                self.follower.drain(record.pause_limit_s)
                link.vote(DATABASE_JOB, record)
            elif not (state := self.follower.follow()).is_copied:
                self._reports.publish(DATABASE_JOB, state)
                return
            else:
                self._reports.publish(DATABASE_JOB, FollowState(is_copied=True, detail="comparing checksums"))
                if differences := self.follower.compare():
                    raise HostError(f"the copy differs from the old database: {'; '.join(differences)}")
                link.vote(DATABASE_JOB, record, fence=self.follower.prepare_cutover())
        except LinkError:
            raise
        except HostError as error:
            # If this host has lost the leadership, do not cancel the cutover: the new leader can still vote.
            if self.follower.is_leader():
                link.vote(DATABASE_JOB, record, failure=str(error))
            raise
        print(f"{DATABASE_JOB}: {record.state}, done in {time.monotonic() - started_s:.2f} s")
