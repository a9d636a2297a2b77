"""importer follow|keep|discard SETTINGS: replicate an application from the old server during a live import.

- ``follow``: run the daemon. Each job runs in a thread, with its own connection to the old server.
- ``keep``: end the replication, and keep the copied data.
- ``discard``: end the replication, and delete the copied data.

``keep`` and ``discard`` are called after the daemon has stopped. They print the name of each job that they end.
"""

import sys
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from holdfast.core.contract.hooks.live_import import FollowState
from holdfast.features.live_import.cutover_state import DATABASE_JOB
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import FOREVER, polls, retry_call

from . import visitors
from .database import DatabaseJob
from .folders import follow_folder, release_folder
from .settings import ImporterSettings, Reports

RETRY_INTERVAL_S, STOP_TIMEOUT_S = 1.0, 60.0


def run_job_forever(job: str, work: Callable[[], None], reports: Reports) -> None:
    """Call ``work`` forever, and report its errors."""
    for _ in polls(FOREVER, RETRY_INTERVAL_S):
        try:
            work()
        except (HostError, OSError) as error:
            reports.publish(job, FollowState(problem=str(error)))
        except Exception as error:
            # A bug in one job must not stop the other jobs. Visitors' requests may be waiting for `VisitorsJob`.
            traceback.print_exc()
            reports.publish(job, FollowState(problem=f"{type(error).__name__}; the journal has details"))


def follow(settings: ImporterSettings) -> None:
    """Run this host's jobs forever."""
    reports = Reports(settings.run_folder)
    if settings.database:
        run_in_background(run_job_forever, DATABASE_JOB, DatabaseJob(settings, reports).follow, reports)
    for folder in settings.folders:
        run_in_background(run_job_forever, folder.job, partial(follow_folder, settings, folder, reports), reports)
    run_job_forever(visitors.JOB, visitors.VisitorsJob(settings, reports).run, reports)


def end_copies(settings: ImporterSettings, *, keep_data: bool) -> None:
    """End the replication of the database and the folders on this host. Raises HostError, OSError."""
    if not keep_data and settings.opened_file.exists():
        raise HostError("cannot discard this host's data: the cutover has already been committed")
    if settings.database:
        follower = DatabaseJob(settings, Reports(settings.run_folder)).follower
        if follower.is_leader():
            retry_call(lambda: follower.stop(keep_data=keep_data), (HostError,), STOP_TIMEOUT_S, RETRY_INTERVAL_S)
            print(DATABASE_JOB)
    for folder in settings.folders:
        release_folder(folder, keep_files=keep_data)
        print(folder.job)


def main(subcommand: str, settings_file: str) -> None:
    """Run a subcommand."""
    settings = records.read(ImporterSettings, Path(settings_file))
    if subcommand == "follow":
        follow(settings)
    else:
        end_copies(settings, keep_data={"keep": True, "discard": False}[subcommand])


if __name__ == "__main__":
    main(*sys.argv[1:])
