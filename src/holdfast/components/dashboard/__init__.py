"""dashboard: the web console, a single page that shows the cluster's health, alerts, charts and logs."""

from holdfast.components.dashboard.build import build, declare, place, web_console
from holdfast.components.dashboard.probes import probes
from holdfast.model.contract import Component, Monitoring

component = Component(
    name="dashboard",
    purpose="shows the cluster's health on one page",
    beside_kind="metrics",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    monitoring=Monitoring(web_console=web_console),
)
