"""syslog-ng: sends the log lines of every host to the log servers."""

from holdfast.components.syslogng.build import build, declare, place
from holdfast.components.syslogng.probes import probes
from holdfast.model.contract import Component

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
