"""Exim: accepts mail from the applications on the same host, and relays it to the user's mail service."""

from holdfast.core.contract.component import Component, Diagnostics, Membership
from holdfast.engines.mail.exim.build import SPOOL, build, declare, mail_routes, place
from holdfast.engines.mail.exim.probes import inspections, probes

component = Component(
    name="exim",
    purpose="queues the mail of applications until your mail service has taken it",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(data_folders=lambda _context: (SPOOL,)),
    diagnostics=Diagnostics(inspections=inspections, mail_routes=mail_routes),
)
