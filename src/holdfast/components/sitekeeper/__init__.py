"""holdfast-site: every host knows which of two sites is in charge, and serves only if its own one is."""

from holdfast.components.sitekeeper.build import begin_term, build, declare, place
from holdfast.components.sitekeeper.probes import probes
from holdfast.model.contract import Component, Leading

component = Component(
    name="sitekeeper",
    purpose="tells every server which of the two sites is in charge",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
    leading=Leading(begin_term=begin_term),
)
