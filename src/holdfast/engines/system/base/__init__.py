"""The operating system of every host: names, time, journal, kernel settings."""

from holdfast.core.contract.component import Component, Diagnostics, on_all_hosts
from holdfast.engines.system.base.build import build
from holdfast.engines.system.base.probes import inspections, log_files, probes
from holdfast.engines.system.base.symptoms import SYMPTOMS

component = Component(
    name="base",
    purpose="the settings of the operating system",
    place=on_all_hosts,
    build=build,
    probes=probes,
    system=True,
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections, log_files=log_files),
)
