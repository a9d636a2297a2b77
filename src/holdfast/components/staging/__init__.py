"""Staging: a copy of an application with its real data, in which the code may be changed."""

from holdfast.components.staging.build import build, command, declare, place
from holdfast.components.staging.probes import probes
from holdfast.model.contract import Component, Releases

component = Component(
    name="staging",
    purpose="a copy of your application, for trying updates",
    beside="app",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    releases=Releases(command=command),
)
