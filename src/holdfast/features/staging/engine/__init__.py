"""Staging: a copy of an application with its real data, in which the code may be changed."""

from holdfast.core.contract.component import Component, Releases, Rules
from holdfast.features.staging.engine.build import build, declare, new_defaults, place, wrap_command
from holdfast.features.staging.engine.probes import probes

component = Component(
    name="staging",
    purpose="a copy of your application, for trying updates",
    beside_kind="app",
    vital=False,
    rules=Rules(new_defaults=new_defaults),
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    releases=Releases(command=wrap_command),
)
