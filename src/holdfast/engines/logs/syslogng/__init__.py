"""syslog-ng: sends the log lines of every host to the log servers."""

from holdfast.core.contract.component import Component
from holdfast.engines.logs.syslogng.build import build, declare, place
from holdfast.engines.logs.syslogng.probes import probes

component = Component(
    name="syslogng",
    purpose="sends each server's logs to the log servers",
    beside_kind="logs",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
)
