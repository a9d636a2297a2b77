"""A cluster that sends its logs and metrics elsewhere, and the far side of these connections in a rig."""

import base64
import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.design.design import Design, make_design
from holdfast.state import authority
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_spec
from tests.support.rig import Rig, make_values, running_rig

LOGIN = "user: shop@example.org, password: far.password, ca: far.crt"
PASSWORD = "a'b\"c`d`e\\f $g @@h@@"
TEXT = f"""\
name: shop
hosts: {{a: 10.5.0.1}}
layers:
  edge: {{}}
  app: {{source: shop, command: python3 -m shop, port: 8000, domains: [shop.example.org], metrics: /metrics}}
  logs:
    forward:
      search: {{kind: opensearch, url: "https://localhost:7001/shop-logs", {LOGIN}}}
      grafana: {{kind: loki, url: "https://localhost:7002/loki/api/v1/push", tenant: team, {LOGIN}}}
      archive: {{kind: syslog, url: "tls://localhost:6514", ca: far.crt}}
  metrics:
    remote_write:
      central: {{url: "https://localhost:7003/api/v1/write", {LOGIN}}}
"""
# Adds TLS and the login to OpenSearch, the imitation of Loki, and VictoriaMetrics.
GATEWAY = "defaults\n mode http\n timeout connect 1s\n timeout client 1m\n timeout server 1m\n" + "".join(
    f"listen to_{target}\n bind 127.0.0.1:{port} ssl crt /far/host.pem\n server only 127.0.0.1:{target}\n"
    " http-request return status 401 unless { req.fhdr(Authorization),word(2,' ') "
    f"{base64.b64encode(f'shop@example.org:{PASSWORD}'.encode()).decode()} }}\n"
    for port, target in ((7001, 9200), (7002, 3100), (7003, 8428))
)


def exporting_design() -> Design:
    return make_design(replace(build_spec(TEXT), stagings={"app": Staging("staging.example.org", "a")}))


@contextmanager
def exporting_rig(folder: Path, *components: str) -> Iterator[Rig]:
    """Yield a rig with the files of these components. One authority signs all certificates."""
    design, root = exporting_design(), authority.new_authority("shop", authority.now())
    names = Certificate("a", "a", dns=("a", "localhost"), addresses=("10.5.0.1",))
    own = authority.issue_certificate(root, names, authority.now())
    values = make_values(design, root, own)
    values |= {secret.name: f"{PASSWORD}\n" for secret in design.secrets() if secret.file == "far.password"}
    values |= {secret.name: root.certificate for secret in design.secrets() if secret.file == "far.crt"}
    with running_rig(folder / "rig", design) as rig:
        for component in components:
            rig.install(design, Member(component, "a"), values)
        rig.write("/far/host.pem", f"{own.certificate}\n{own.key}\n")
        rig.write("/far/gateway.cfg", GATEWAY)
        yield rig


def start_gateway(rig: Rig) -> None:
    rig.start("gateway", "haproxy", "-db", "-f", "/far/gateway.cfg")


def request_json(rig: Rig, url: str, *options: str):
    """Return the answer's data; an empty mapping if the server is away."""
    return json.loads(rig.run("curl", "--silent", *options, url, check=False).stdout or "{}")
