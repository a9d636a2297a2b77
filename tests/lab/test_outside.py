"""Servers as a provider makes them: reached through a jump host, and with cloud-init at every boot."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.opening import address_of
from holdfast.host import files
from holdfast.ssh.client import format_ssh_command
from holdfast.state.vault import FOLDER, LAB_KEY_FILE
from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: outside
hosts: {a: 10.85.4.11, b: 10.85.4.12, c: 10.85.4.13}
layers:
  app: {source: well, command: python3 well.py, files: [uploads]}
  uploads: {kind: files}
time_servers: [10.85.4.1]
"""
# Ordered as Debian's own unit is.
CLOUD_INIT = """\
[Unit]
DefaultDependencies=no
After=local-fs.target
Before=network-online.target sysinit.target

[Service]
Type=oneshot
ExecStart=sh -c 'sleep 2; echo 127.0.1.1 b localhost > /etc/hosts; touch /run/cloud-init-ran'

[Install]
WantedBy=multi-user.target
"""
# Longer than the kernel's keepalive waits.
GAP_S = 10
DEAF = "add table inet gap; add chain inet gap in { type filter hook input priority -1; }; "
DEAF += "add rule inet gap in tcp dport 22 drop"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "outside", SPEC, "well") as made:
        made.holdfast("apply", "-y", timeout_s=400)
        yield made


@pytest.fixture
def own_ssh(site: LabCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An ``ssh`` that logs in to the machines without a question."""
    options = f"-i {site.folder / FOLDER / LAB_KEY_FILE} -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    files.replace(tmp_path / "ssh", f'#!/bin/sh\nexec {shutil.which("ssh")} {options} "$@"\n', 0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


@pytest.mark.usefixtures("own_ssh")
def test_a_host_is_reached_by_a_name_that_only_the_jump_host_knows(site: LabCluster, tmp_path: Path) -> None:
    pin = site.inside("b", "ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    text = SPEC.replace("10.85.4.12", f"{{address: 10.85.4.12, ssh: b, host_key: '{pin}'}}")
    laptop = site.without_lab(tmp_path / "laptop", f"{text}ssh: {{key: key, jump: root@10.85.4.11}}\n")
    assert "10.85.4.11 " in laptop.holdfast("host", "exec", "b", "--", "printenv", "SSH_CLIENT").stdout
    laptop.holdfast("status")
    laptop.edit(pin, "SHA256:" + "A" * 43)
    refused = laptop.holdfast("host", "exec", "b", "--", "true", expect=None)
    assert "hosts.b.host_key" in refused.stdout + refused.stderr


@pytest.mark.usefixtures("own_ssh")
def test_a_quiet_session_outlives_a_gap(site: LabCluster) -> None:
    line = format_ssh_command(address_of(site.file, site.design.spec, "a"), ("cat",))
    with subprocess.Popen(("sh", "-c", line), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
        assert session.stdin
        assert session.stdout
        print("before", file=session.stdin, flush=True)
        assert session.stdout.readline() == "before\n"
        site.inside("a", "nft", DEAF)
        time.sleep(GAP_S)
        site.inside("a", "nft", "delete table inet gap")
        assert session.communicate("after\n", timeout=30)[0] == "after\n"


def test_the_names_are_back_after_cloud_init(site: LabCluster) -> None:
    site.inside("b", "tee", "/etc/systemd/system/cloud-init-network.service", stdin=CLOUD_INIT)
    site.inside("b", "sh", "-c", "systemctl enable cloud-init-network && sync")
    site.power("off", "b")
    site.power("on", "b")
    site.ready()
    site.inside("b", "test", "-e", "/run/cloud-init-ran")
    site.holdfast("plan", "--exit-code")


def test_the_time_servers_of_the_file_are_asked(site: LabCluster) -> None:
    assert "10.85.4.1," in site.inside("a", "chronyc", "-n", "-c", "sources")
