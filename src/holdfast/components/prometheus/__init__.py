"""Prometheus: metrics of every host and engine, and alerting."""

from holdfast.components.prometheus.alert_commands import alert_commands
from holdfast.components.prometheus.build import build, data, declare, history
from holdfast.components.prometheus.members import drain_host, look_after
from holdfast.components.prometheus.probes import probes
from holdfast.components.prometheus.spec import (
    MetricsOptions,
    check,
    examine,
    files,
    place,
    servers,
    weaknesses,
)
from holdfast.components.prometheus.symptoms import SYMPTOMS
from holdfast.model.contract import Component, Diagnostics, Membership, Monitoring, Rules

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
        files=files,
        examine=examine,
        not_in_lab=("alerts", "heartbeat"),
    ),
    membership=Membership(data=data, archives=servers, history=history),
    diagnostics=Diagnostics(symptoms=SYMPTOMS),
    monitoring=Monitoring(look_after=look_after, alert_commands=alert_commands),
)
