"""The edge: terminates TLS and HTTP/2, and proxies requests to the application servers."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Rules
from holdfast.engines.edge.nginx.build import build, declare, drain, drain_host
from holdfast.engines.edge.nginx.faults import faults
from holdfast.engines.edge.nginx.own_certificate import check_user_files, user_files
from holdfast.engines.edge.nginx.probes import inspections, probes, requests, traffic
from holdfast.engines.edge.nginx.spec import NginxOptions, check, new_defaults, outage, weaknesses
from holdfast.engines.edge.nginx.symptoms import SYMPTOMS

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
        dropped_in_lab=(
            "acme",
            "acme_server",
            "acme_account",
            "acme_dns",
            "announce",
            "certificate",
            "key",
            "interface",
        ),
        check=check,
        weaknesses=weaknesses,
        new_defaults=new_defaults,
        outage=outage,
        files=user_files,
        check_files=check_user_files,
    ),
    drills=Drills(faults=faults),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections, traffic=traffic, requests=requests),
)
