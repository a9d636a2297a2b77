"""The options of an application's workers and scheduled jobs."""

from typing import Annotated

from pydantic import Field

from holdfast.config.fields import Command, Duration, Section, duration_seconds, matching

# A restart waits for a running job, but only for a limited time. After that the job is stopped, and has this long to
# exit and record its result. That is enough even on a busy host.
JOB_STOP_S = 30

WorkerName = Annotated[str, matching("[a-z][a-z0-9-]{0,30}", "a name of lowercase letters, digits and '-'")]
Calendar = Annotated[str, matching(r"[A-Za-z0-9*:/,.~ -]+", "a time such as 03:00, hourly or Mon 08:00")]


class Worker(Section):
    """A program that runs beside the web server: a queue consumer, for instance."""

    command: Command = Field(
        min_length=1,
        description="Command to run. It may use `$PORT`, other variables and shell syntax such as `&&`.",
    )
    single: bool = Field(
        default=False,
        description="If true, one host at a time runs the worker, and another takes over when that host dies. "
        "If false, every host runs it.",
    )
    stop_within: Duration | None = Field(
        default=None,
        description="How long the worker may take to finish after SIGTERM, before it is killed. The default is 5min, "
        "and 10s when a second site takes over.",
    )

    @property
    def stop_s(self) -> int:
        """How long the worker may take to exit after SIGTERM."""
        return duration_seconds(self.stop_within or "5min")


class Job(Section):
    """A program that runs at certain times, on one host."""

    command: Command = Field(
        min_length=1,
        description="Command to run. It may use `$PORT`, other variables and shell syntax such as `&&`.",
    )
    at: Calendar = Field(
        description="When the job runs, in the syntax of systemd's timers: 03:00, hourly, Mon 08:00, *:0/15."
    )
    stop_within: Duration = Field(
        default="10min",
        description="How long a release, or another restart, waits for the job to finish. An interrupted job runs "
        "again right afterwards.",
    )


def site_stop_s(stop_within: str | None) -> int:
    """Return how long a program may take to exit when a second site takes over, which waits for all of that time."""
    return duration_seconds(stop_within or "10s")
