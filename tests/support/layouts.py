"""Typical cluster layouts, a Design for each component, and the samples of its probes."""

import json
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.live_import import LiveImport
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Part, Unit
from holdfast.core.contract.probes import Probe
from holdfast.core.design.design import Design, make_design
from holdfast.core.registry import registry
from holdfast.state.staging_copies import Staging
from tests.support import project
from tests.support.cluster_files import build_design

EXAMPLE = project.ROOT / "cluster.yaml"
# Units of the operating system that every machine has; a file may reload or restart them.
OF_THE_SYSTEM = {"ssh.service", "systemd-journald.service", "systemd-sysctl.service", "systemd-networkd.service"}
LARGE = """
name: large
hosts:
  edge1: {address: 10.80.0.11, zone: rack1}
  edge2: {address: 10.80.0.12, zone: rack2}
  app1: {address: 10.80.0.21, zone: rack1}
  app2: {address: 10.80.0.22, zone: rack2}
  db1: {address: 10.80.0.31, zone: rack1}
  db2: {address: 10.80.0.32, zone: rack2}
  db3: {address: 10.80.0.33, zone: rack3}
  mem1: {address: 10.80.0.41, zone: rack1}
  mem2: {address: 10.80.0.42, zone: rack2}
layers:
  edge: {hosts: [edge1, edge2], vip: 10.80.0.100}
  app: {hosts: [app1, app2], source: examples/shop, command: python3 -m shop, port: 8000}
  database: {hosts: [db1, db2, db3]}
  cache: {hosts: [mem1, mem2, db3]}
"""
DATA_ONLY = """
name: data
hosts: {x: 10.81.0.11, y: 10.81.0.12, z: 10.81.0.13}
layers:
  database: {hosts: [x, y, z]}
"""
LIVE_IMPORT = LiveImport(
    application="app",
    token="0badcafe",
    address="192.0.2.7",
    site_url="https://192.0.2.7:443",
    host_key="ssh-ed25519 AAAA",
    database="shop",
    database_port=5432,
    folders={"uploads": "/var/www/uploads"},
)
LAYOUTS = {"three": EXAMPLE.read_text(), "nine": LARGE, "data": DATA_ONLY}


def design(layout: str) -> Design:
    return build_design(LAYOUTS[layout])


def members(layout: str) -> Iterator[tuple[Member, tuple[Part, ...]]]:
    return iter(design(layout).parts.items())


def units(made: Design) -> set[str]:
    """The names of all systemd units of a design."""
    return {part.name for parts in made.parts.values() for part in parts if isinstance(part, Unit)}


@cache
def home(component: str) -> Design:
    """The example; for an engine that serves none of its layers, with what that engine is for."""
    if component in design("three").components:
        return design("three")
    data = YAML(typ="safe", pure=True).load(LAYOUTS["three"])
    if component == "staging":
        stagings = {"app": Staging("staging.example.org", "a")}
        return make_design(replace(design("three").spec, stagings=stagings))
    if component == "importer":
        data["layers"] |= {"files": {}, "app": data["layers"]["app"] | {"files": ["uploads"]}}
        return make_design(replace(build_design(json.dumps(data)).spec, live_imports={"app": LIVE_IMPORT}))
    if (kind := registry()[component].kind) in data["layers"]:
        data["layers"][kind] = {"engine": component} | ({"unencrypted": True} if component == "memcached" else {})
        if registry()[component].backups.back_up:
            data["layers"]["backup"] = {}
    elif registry()[component].leading.begin_term or registry()[component].beside_kind == "files":
        data["sites"] = {"north": {}, "south": {"standby": True}}
        data["hosts"]["z"] = {"address": "10.78.0.11", "site": "south"}
        if beside := registry()[component].beside_kind:
            data["layers"][beside] = {}
            data["layers"]["app"]["files"] = [beside]
    elif component == "wireguard":
        hosts = {"a": "203.0.113.2", "b": "203.0.113.77", "c": "198.51.100.9"}
        data = {"name": data["name"], "wireguard": True, "hosts": hosts, "layers": data["layers"] | {"edge": {}}}
    elif component == "pgbouncer":
        data["layers"]["app"]["database_pooling"] = True
    elif component == "exim":
        data["mail"] = {"server": "smtp.example.org", "sender": "web@example.org", "user": "web", "password": "key"}
    elif kind == "files":
        data["layers"][kind] = {"engine": component}
        data["layers"]["app"]["files"] = [kind]
    elif kind:
        data["layers"][kind] = {"engine": component, "hosts": ["a", "b"]}
    else:
        data["layers"] |= {"backup": {}, "logs": {}, "metrics": {"hosts": ["a", "b"]}}
        data["layers"]["app"] |= {"files": ["uploads"], "domains": ["shop.example.org"]}
        data["layers"]["edge"]["acme"] = "ops@example.org"
        if component == "announcer":
            data["layers"]["edge"]["announce"] = {"command": "move-ip", "dry_run": "show-ip", "key": "token"}
    return build_design(json.dumps(data))


def context(component: str) -> Context:
    return home(component).contexts[Member(component, "a")]


def probes(component: str) -> dict[str, Probe]:
    return {probe.name: probe for probe in registry()[component].probes(context(component))}


def samples(component: str) -> list[Path]:
    return sorted((project.COMPONENTS[component] / "samples").glob("*.json"))


def probe_of(sample: Path) -> str:
    return sample.stem.split("-", 1)[0]


SAMPLES = [pytest.param(name, path, id=f"{name}/{path.stem}") for name in registry() for path in samples(name)]


def files(made: Design) -> dict[str, dict[str, File]]:
    """Return the files of each host by their path."""
    found: dict[str, dict[str, File]] = {host.name: {} for host in made.spec.hosts}
    for member, parts in made.parts.items():
        found[member.host] |= {part.path: part for part in parts if isinstance(part, File)}
    return found
