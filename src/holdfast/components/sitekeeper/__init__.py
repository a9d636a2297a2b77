"""holdfast-site: every host tracks which of two sites is active, and serves clients only while its own site is."""

from holdfast.components.sitekeeper.build import OPEN_GATE, STATE_DIRS, begin_term, build, declare, place
from holdfast.components.sitekeeper.probes import probes
from holdfast.model.contract import Component, Leading, Membership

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
