"""The importer's settings on one host, and the reports that it writes for its probe."""

import threading
import time
from dataclasses import dataclass
from pathlib import Path

from holdfast.core.contract.hooks.live_import import ARMED_SUFFIX, FollowJob, FollowState
from holdfast.host import records


@dataclass(frozen=True, slots=True)
class DatabaseSettings:
    """The settings for replicating the database.

    - ``follower``: the engine's `Follower` class, as ``MODULE:CLASS``.
    - ``job``: the follower's settings. The password is empty, because it is stored in a separate file.
    """

    follower: str
    job: FollowJob


@dataclass(frozen=True, slots=True)
class FolderSettings:
    """A folder to copy from ``source`` on the old server to ``target``, which belongs to ``user``.

    ``job`` is the name under which the progress is reported. The optional fields are set only for a shared folder:

    - ``lock_file``: only the host that holds this lock copies the folder.
    - ``ended_file``: a marker in the shared file system, which tells all hosts that this import has ended.
    - ``bulk_load``, ``local_copy``, ``check_copy``: see `SharedFolderTerms`.
    """

    job: str
    source: str
    target: str
    user: str
    lock_file: str = ""
    ended_file: str = ""
    bulk_load: tuple[str, ...] = ()
    local_copy: str = ""
    check_copy: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ImporterSettings:
    """The importer's settings on one host.

    - ``hooks_folder``: the folder of the programs that switch visitors between the old site and the new application.
    - ``opened_file``: a marker that exists once this host knows that the cutover is committed.
    """

    host: str
    config_folder: Path
    run_folder: Path
    hooks_folder: Path
    opened_file: Path
    database: DatabaseSettings | None
    folders: tuple[FolderSettings, ...]

    @property
    def armed_file(self) -> Path:
        """The marker with which the operator allows a commit; see `live_import.armed_file`."""
        return self.opened_file.with_suffix(ARMED_SUFFIX)


@dataclass(frozen=True, slots=True)
class Report:
    """A job's `FollowState` as it is stored. The copy is complete up to the Unix time ``current_at_s``."""

    is_copied: bool
    current_at_s: float | None
    detail: str
    problem: str


class Reports:
    """The file with the reports of this host's jobs, which run in separate threads."""

    def __init__(self, run_folder: Path) -> None:
        self._file, self._lock = run_folder / "reports.json", threading.Lock()
        self._reports: dict[str, Report] = {}

    def publish(self, job: str, state: FollowState) -> None:
        """Replace a job's report. A new problem is also logged."""
        current_at_s = None if state.lag_s is None else time.time() - state.lag_s
        with self._lock:
            if state.problem and (job not in self._reports or self._reports[job].problem != state.problem):
                print(f"{job}: {state.problem!a}")
            self._reports[job] = Report(state.is_copied, current_at_s, state.detail, state.problem[:1000])
            records.write(self._file, self._reports)

    def withdraw(self, job: str) -> None:
        """Remove a job's report, because this host is not working on the job."""
        with self._lock:
            if self._reports.pop(job, None):
                records.write(self._file, self._reports)
