"""Prometheus: metrics of every host and engine, and alerting."""

from holdfast.core.contract.component import Component, Diagnostics, Membership, Monitoring, Rules
from holdfast.engines.metrics.prometheus.alert_commands import alert_commands
from holdfast.engines.metrics.prometheus.build import build, data_folders, declare, history
from holdfast.engines.metrics.prometheus.members import build_probing_parts, drain_host
from holdfast.engines.metrics.prometheus.probes import probes
from holdfast.engines.metrics.prometheus.spec import (
    MetricsOptions,
    all_user_files,
    check,
    check_all_files,
    mail_routes,
    place,
    server_hosts,
    weaknesses,
)
from holdfast.engines.metrics.prometheus.symptoms import SYMPTOMS

component = Component(
    name="prometheus",
    purpose="collects metrics and raises alerts",
    kind="metrics",
    default=True,
    vital=False,
    options=MetricsOptions,
    place=place,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    drain_host=drain_host,
    rules=Rules(
        check=check,
        weaknesses=weaknesses,
        files=all_user_files,
        check_files=check_all_files,
        dropped_in_lab=("alerts", "heartbeat", "remote_write"),
    ),
    membership=Membership(data_folders=data_folders, archives=server_hosts, history=history),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, mail_routes=mail_routes),
    monitoring=Monitoring(monitor_neighbours=build_probing_parts, alert_commands=alert_commands),
)
