"""Options of the logs layer: retention and disk quota."""

from collections.abc import Iterator
from typing import Annotated

from pydantic import Field, PlainValidator

from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import size_schema, size_validator
from holdfast.config.options.destinations import find_unencrypted
from holdfast.config.options.forwarding import ForwardingOptions
from holdfast.config.options.storage import Days
from holdfast.config.spec import Layer, Spec

# The disk space of a typical line, after compression.
LINE_BYTES = 50
# A rule of thumb: even a quiet host writes a line a second.
QUIET_LINES_PER_DAY = 86_400

DiskQuota = Annotated[str, PlainValidator(size_validator("10gb", ("gb", "tb"))), size_schema("gb", "tb")]


class LogsOptions(ForwardingOptions):
    """Options of the logs layer."""

    keep: Days = Field(default="30d", description="Retention: how long lines are kept.")
    archive: Days = Field(
        default="90d",
        description="How long the log archive is kept. The archive has one compressed file for each hour, and is "
        "included in the backups. There is no archive without a `backup` layer.",
    )
    room: DiskQuota = Field(
        default="10gb",
        description="The disk space that logs may take on each log server. A line takes about 50 bytes. Beyond this "
        "limit, the lines of the oldest day are deleted.",
    )

    @property
    def quota_gb(self) -> int:
        """The disk quota in GB."""
        return int(self.room[:-2]) * (1000 if self.room.endswith("tb") else 1)

    @property
    def max_lines_per_day(self) -> int:
        """The number of lines per day that fit in the quota, if each line is kept for the full retention period."""
        return self.quota_gb * 10**9 // LINE_BYTES // int(self.keep[:-1])

    def hosts_with_files(self, spec: Spec, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the log servers, whose archives of log lines are included in the backups."""
        return spec.choose_pair(hosts) if hosts else ()


def server_hosts(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the two hosts that each store all log lines."""
    return spec.choose_pair(layer.hosts) if layer.hosts else ()


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Yield findings about a single server, an unencrypted destination, and too small a quota."""
    if len(server_hosts(spec, layer)) == 1 and len(spec.hosts) > 1:
        description = f"all log lines are lost with host {layer.hosts[0]}"
        yield Finding(description, f"layers.{layer.name}.hosts", "name two hosts", severity=Severity.LOW)
    options = LogsOptions.of(layer)
    yield from find_unencrypted(layer, "forward", options.forward)
    if layer.hosts and (lines := options.max_lines_per_day) < QUIET_LINES_PER_DAY * len(spec.hosts):
        yield Finding(
            f"logs will be deleted before {options.keep} have passed: `room: {options.room}` is enough for only "
            f"{lines:,} lines a day",
            f"layers.{layer.name}.room",
            "raise `room`: a million lines a day take 18 GB a year",
        )
