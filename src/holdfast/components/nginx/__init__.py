"""The front door: TLS, HTTP/2, and the way to every application server."""

from holdfast.components.nginx.build import build, declare, drain_host
from holdfast.components.nginx.faults import faults
from holdfast.components.nginx.notes import notes
from holdfast.components.nginx.own import examine, files
from holdfast.components.nginx.spec import NginxOptions, check, foresee, outage
from holdfast.components.nginx.symptoms import SYMPTOMS
from holdfast.components.nginx.watch import probes
from holdfast.model.contract import Component, Diagnostics, Drills, Rules

component = Component(
    name="nginx",
    purpose="the front door: handles HTTPS and passes requests on",
    kind="edge",
    default=True,
    options=NginxOptions,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    drain_host=drain_host,
    rules=Rules(
        not_in_lab=("acme", "acme_server", "announce", "certificate", "key", "interface"),
        check=check,
        foresee=foresee,
        notes=notes,
        outage=outage,
        files=files,
        examine=examine,
    ),
    drills=Drills(faults=faults),
    diagnostics=Diagnostics(symptoms=SYMPTOMS),
)
