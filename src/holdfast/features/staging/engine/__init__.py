"""Staging: a copy of an application with its real data, in which the code may be changed."""

from holdfast.core.contract.component import Component, Releases
from holdfast.features.staging.engine.build import build, declare, place, wrap_command
from holdfast.features.staging.engine.probes import probes

component = Component(
    name="staging",
    purpose="a copy of your application, for trying updates",
    beside_kind="app",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    releases=Releases(command=wrap_command),
)
