"""Where the floating address may lie, which interface gets it, and what its move costs."""

import os
import subprocess
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.spec import Spec
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import make_design
from holdfast.engines.edge.keepalived.build import INTERFACE_FILE, INTERFACE_SCRIPT, RUN_DIR
from holdfast.features.check.failures import cost_of, single_failures
from tests.support.cluster_files import build_spec

PROVIDER = "vip: 192.0.2.7, announce: {provider: hetzner, key: k%s}"
# Answers as on a server with three interfaces.
IP = """#!/bin/sh
case "$*" in
*"address show to 10.0.0.2/32") echo "3: private    inet 10.0.0.2/32 scope global private" ;;
*"match 203.0.113."*) echo "203.0.113.0/24 dev block proto kernel src 203.0.113.2" ;;
*default) echo "default via 172.31.1.1 dev public onlink" ;;
esac
"""


def cluster(edge: str) -> Spec:
    return build_spec(f"""
name: shop
hosts: {{a: {{address: 10.0.0.2, public: 203.0.113.2}}, b: {{address: 10.0.0.3, public: 203.0.113.3}}}}
layers:
  edge: {{{edge}}}
  app: {{source: shop, command: shop}}
""")


@pytest.mark.parametrize(
    ("edge", "carrier"),
    [
        ("vip: 10.0.0.100", "private"),
        ("vip: 203.0.113.100", "block"),
        ("vip: 192.0.2.7, interface: block", "block"),
        (PROVIDER % "", "public"),
    ],
)
def test_adverts_stay_on_the_private_interface_wherever_the_address_lies(
    tmp_path: Path, edge: str, carrier: str
) -> None:
    parts = make_design(cluster(edge)).parts[Member("keepalived", "a")]
    (script,) = (each.content for each in parts if isinstance(each, File) and each.path == INTERFACE_SCRIPT)
    for path in (INTERFACE_FILE, RUN_DIR, "/sys/class/net", "/run/systemd"):
        script = script.replace(f" {path}", f" {tmp_path}{path}").replace(f'"{path}', f'"{tmp_path}{path}')
    (tmp_path / "sys/class/net" / carrier).mkdir(parents=True)
    (tmp_path / "sys/class/net" / carrier / "ifindex").write_text("0")
    (tmp_path / "ip").write_text(IP)
    (tmp_path / "ip").chmod(0o755)
    subprocess.run(("sh", "-c", script), env={"PATH": f"{tmp_path}:{os.defpath}"}, check=True)
    assert Path(f"{tmp_path}{INTERFACE_FILE}").read_text() == f"$INTERFACE=private\n$CARRIER={carrier}\n"


@pytest.mark.parametrize(
    ("edge", "said"),
    [
        ("vip: 192.0.2.7", "for a provider's address, set `announce`"),
        ("vip: 203.0.113.3", "is the address of host b"),
        (PROVIDER % ", takes: 1min", "the site is down for up to 63 s"),
    ],
)
def test_an_address_that_cannot_work_is_refused(edge: str, said: str) -> None:
    with pytest.raises(SpecError, match=said):
        cluster(edge)


@pytest.mark.parametrize(("edge", "seconds"), [("vip: 203.0.113.100", 1), (PROVIDER % ", takes: 5s", 8)])
def test_a_failure_costs_the_providers_time(edge: str, seconds: int) -> None:
    design = make_design(cluster(edge))
    failure = next(each for each in single_failures(design) if each.hosts == {"a"})
    assert cost_of(design, failure).outages["keepalived"].seconds == seconds
