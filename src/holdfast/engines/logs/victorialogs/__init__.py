"""VictoriaLogs: stores the log lines of all hosts on two servers, each with a full copy."""

from holdfast.config.options.destinations import find_malformed_files
from holdfast.config.options.forwarding import forwarding_files
from holdfast.core.contract.component import Component, Membership, Monitoring, Rules
from holdfast.engines.logs.victorialogs.build import ARCHIVE, PARTITIONS, build, declare, history
from holdfast.engines.logs.victorialogs.probes import probes
from holdfast.engines.logs.victorialogs.search import log_search
from holdfast.engines.logs.victorialogs.spec import LogsOptions, server_hosts, weaknesses

component = Component(
    name="victorialogs",
    purpose="stores and searches the logs",
    kind="logs",
    default=True,
    vital=False,
    options=LogsOptions,
    place=server_hosts,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(
        data_folders=lambda _context: (PARTITIONS, ARCHIVE), archives=server_hosts, history=history
    ),
    rules=Rules(
        weaknesses=weaknesses,
        files=forwarding_files,
        check_files=lambda _spec, layer, texts, _now: find_malformed_files(layer, texts),
        dropped_in_lab=("forward",),
    ),
    monitoring=Monitoring(log_search=log_search),
)
