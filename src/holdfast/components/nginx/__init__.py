"""The edge: terminates TLS and HTTP/2, and proxies requests to the application servers."""

from holdfast.components.nginx.build import build, declare, drain, drain_host
from holdfast.components.nginx.faults import faults
from holdfast.components.nginx.inspection import inspections, traffic
from holdfast.components.nginx.own_certificate import check_user_files, user_files
from holdfast.components.nginx.probes import probes
from holdfast.components.nginx.spec import NginxOptions, check, outage, weaknesses
from holdfast.components.nginx.symptoms import SYMPTOMS
from holdfast.model.contract import Component, Diagnostics, Drills, Rules

component = Component(
    name="nginx",
    purpose="the edge: handles HTTPS and passes requests on",
    kind="edge",
    default=True,
    options=NginxOptions,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    drain=drain,
    drain_host=drain_host,
    rules=Rules(
        dropped_in_lab=("acme", "acme_server", "acme_dns", "announce", "certificate", "key", "interface"),
        check=check,
        weaknesses=weaknesses,
        outage=outage,
        files=user_files,
        check_files=check_user_files,
    ),
    drills=Drills(faults=faults),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections, traffic=traffic),
)
