"""dashboard: the web console, which shows whether customers are served, why not, and alerts, charts and logs."""

from holdfast.core.contract.component import Component, Monitoring, Rules
from holdfast.engines.metrics.dashboard.build import build, declare, list_members, new_defaults, place, web_console
from holdfast.engines.metrics.dashboard.probes import probes

component = Component(
    name="dashboard",
    purpose="shows the cluster's health on one page",
    beside_kind="metrics",
    vital=False,
    rules=Rules(new_defaults=new_defaults),
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    monitoring=Monitoring(monitor_site=list_members, web_console=web_console),
)
