"""Hostile texts in a cluster file: the engines' own checkers accept what is written for them."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.contract.parts import Certificate, Directory, File, Unit, User, fill_values
from holdfast.core.contract.programs import CURRENT_VERSION, program_sources
from holdfast.core.design.design import Design, make_design
from holdfast.state import authority
from holdfast.state.vault import Vault
from holdfast.testing.lab.image import lowerdir, required_contents
from tests.support.lab.cluster import LabCluster

pytestmark = pytest.mark.lab

ODD = 'it\'s "x" \\ $HOME `id` %h {{ 7*7 }} @@pki/ca.key@@ # ; ünï 👨‍👩‍👧 '
NAME = ".".join(["shop-staging" * 5] * 4)
TEXT = f"""\
name: text
hosts: {{a: 10.90.2.11, b: 10.90.2.12, c: 10.90.2.13}}
layers:
  edge: {{hosts: [a, b], vip: 10.90.2.100, interface: br-lan.100, server_name: {NAME}, max_body_size: 0}}
  app:
    hosts: [a, b, c]
    source: web
    command: {json.dumps("env " + shlex.quote(ODD) + " ; | && >x")}
    health: {json.dumps("/up?a='$x{}@@pki/ca.key@@;%20")}
    environment: {{ODD: {json.dumps(ODD, ensure_ascii=False)}, LINES: "a\\nb\\n"}}
  database: {{hosts: [a, b, c], parameters: {{application_name: {json.dumps(ODD, ensure_ascii=False)}}}}}
  cache: {{hosts: [a, b, c]}}
"""
# In namespaces of its own, over the machines' image: nothing of it is left afterwards.
CHROOT = """\
set -e
cd "$1"
mkdir upper work root
mount -t overlay overlay -o "$2,upperdir=$1/upper,workdir=$1/work" root
mount -t proc proc root/proc
mount -t sysfs sysfs root/sys
mount --bind /dev root/dev
mount -t tmpfs -o mode=1777 shm root/dev/shm
ip link set lo up
ip link add br-lan.100 type veth peer other
ip address add 10.90.2.11/24 dev br-lan.100
ip link set br-lan.100 up
cp -a files/. root/
exec chroot root /bin/sh /check
"""


def written(design: Design, file: Path, folder: Path) -> None:
    """Write all files of host a as they reach the server, and a script that has each engine check its own."""
    values = Vault.beside(file).values_for(design, authority.now())
    parts = [part for member in design.members_on("a") for part in design.parts[member]]
    users = [part.name for part in parts if isinstance(part, User)]
    checks = [f"id {name} || useradd --system --user-group {name}" for name in users]
    checks.append("systemd-analyze verify --man=no /etc/systemd/system/app.service")
    for part in parts:
        if isinstance(part, Certificate):
            signer = authority.CertifiedKey(values[f"{part.authority}.crt"], values[f"{part.authority}.key"])
            pair = authority.issue_certificate(signer, part, authority.now())
            values |= {f"{part.name}.crt": pair.certificate, f"{part.name}.key": pair.key}
    for part in parts:
        if isinstance(part, Directory):
            (folder / part.path.lstrip("/")).mkdir(parents=True, exist_ok=True)
        elif isinstance(part, File):
            path = folder / part.path.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(fill_values(part.content, values))
            path.chmod(part.mode)
            checks.append(f"chown {part.owner}:{part.group} {part.path}")
            checks += [f"sh -n {part.path}"] if part.content.startswith("#!/bin/sh") else []
        elif isinstance(part, Unit) and part.verify:
            checks.append(shlex.join(part.verify))
    for name, source in program_sources().items():
        path = folder / CURRENT_VERSION.lstrip("/") / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
    (folder / "check").write_text("".join(f"{each} || echo refused: {shlex.quote(each)}\n" for each in checks))


def test_engines_accept_what_hostile_texts_become(shared_cluster: LabCluster, tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_text(TEXT)
    (tmp_path / "web").mkdir()
    (tmp_path / "web" / "x").write_text("x")
    written(make_design(load(file)), file, tmp_path / "files")
    image = lowerdir(required_contents(shared_cluster.lab.plan).name)
    alone = ("unshare", "--mount", "--net", "--pid", "--fork", "sh", "-c", CHROOT, "sh", str(tmp_path), image)
    done = subprocess.run(alone, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert "refused" not in done.stdout, done.stdout + done.stderr
