"""holdfast-site: every host tracks which of two sites is active, and serves clients only while its own site is."""

from holdfast.core.contract.component import Component, Leading, Membership
from holdfast.features.sites.engine.build import OPEN_GATE, STATE_DIRS, begin_term, build, declare, place
from holdfast.features.sites.engine.probes import probes

component = Component(
    name="sitekeeper",
    purpose="tells every server which of the two sites is in charge",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
    leading=Leading(begin_term=begin_term, open_gate=OPEN_GATE),
    membership=Membership(
        disposable_folders=lambda _context: STATE_DIRS, forget_sites=lambda _context: ("rm", "-rf", *STATE_DIRS)
    ),
)
