"""What an operator sees: status, pictures, history; and what nobody may see: secrets."""

import json
import shlex
import shutil
import xml.etree.ElementTree as ElementTree
from pathlib import Path

import pytest

from holdfast.features.runbook.output import read_sections
from holdfast.state.vault import Vault
from tests.support.lab.cluster import KEPT_LAB, LabCluster
from tests.support.lab.measurements import Measured
from tests.support.runbook import commands

pytestmark = pytest.mark.lab

# The disk's reserve is 400 MB of zeros.
READABLE = ("-xdev", "-type", "f", "-perm", "-o=r", "!", "-name", "reserve", "-exec", "cat", "{}", "+")
# Runs in a machine: the places where a secret could have slipped to.
TALK = {
    "process list": ("ps", "auxww"),
    "journal": ("journalctl", "--no-pager", "--output=cat"),
    "log files": ("find", "/var/log", "-type", "f", "-name", "*.log*", "-exec", "cat", "{}", "+"),
    "world-readable files": ("find", "/etc", "/run", "/var/lib/holdfast", *READABLE),
}


def test_status_has_the_promised_keys(cluster: LabCluster) -> None:
    status = cluster.data("status")
    assert status["cluster"] == "proof"
    assert status["digest"] == cluster.design.digest
    assert status["health"] == "healthy"
    assert status["vip_holder"] in cluster.hosts
    assert {each["name"] for each in status["members"]} == {member.name for member in cluster.design.members}
    for each in status["members"]:
        assert {"name", "host", "component", "role", "state", "reason"} <= set(each)
        assert each["state"] == ("unavailable" if each["component"] == "hardware" else "ok")
    text = cluster.holdfast("status").stdout
    assert "HEALTHY" in text
    assert "\x1b" not in text
    items = {each["name"]: each for each in cluster.data("check", "go-live", expect=3)["items"]}
    assert items["applied"]["result"] == "ok", items["applied"]
    assert "browsers do not trust" in items["certificate"]["reason"]


@pytest.mark.long
def test_the_commands_with_which_the_runbook_investigates_work(cluster: LabCluster) -> None:
    for words in (
        "pg_blocking_pids",
        "pg_file_settings",
        "config.yml list",
        "top -b",
        "tc qdisc'",
        "nft list tables",
    ):
        (line,) = (each for each in commands("\n".join(read_sections().values())) if words in each)
        assert cluster.holdfast(*shlex.split(line)[1:]).stdout


@pytest.mark.long
def test_pictures_and_history(cluster: LabCluster) -> None:
    picture = cluster.folder / "picture.svg"
    cluster.holdfast("show", "topology", "--svg", str(picture), "--live")
    drawn = ElementTree.fromstring(picture.read_text())
    words = " ".join(drawn.itertext())
    assert all(host.address in words for host in cluster.design.spec.hosts)
    assert cluster.vip in words
    assert "postgres" in cluster.holdfast("show", "topology").stdout
    runs = cluster.data("show", "history")["runs"]
    assert runs[0]["verb"] == "apply"
    assert runs[0]["result"] == "done"


def test_another_computer_goes_on(cluster: LabCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has the cluster file, a way into the servers, and the recovery key."""
    ignored = shutil.ignore_patterns("vault.json", "known_hosts.json", "release*", "runs", "state.json", "lab.json")
    shutil.copytree(cluster.folder, tmp_path / "new", ignore=ignored)
    # Not `cluster.spec`: an earlier test may have left a change that was applied.
    other = LabCluster(tmp_path / "new", cluster.file.read_text())
    monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", Vault.beside(cluster.file).recovery_key)
    other.holdfast("join")
    other.holdfast("plan", "--exit-code")


def test_secrets_are_nowhere_to_be_seen(cluster: LabCluster, tmp_path: Path, measured: Measured) -> None:
    """All output of all verbs is searched by `LabCluster.holdfast`; here is what lies on disks and in machines."""
    secrets = cluster.secrets()
    assert len(secrets) > 10
    private = cluster.folder / ".holdfast"
    assert (private / "vault.json").stat().st_mode & 0o077 == 0
    for verb in (
        ("show", "config", str(tmp_path / "plain")),
        ("check", "--explain"),
        ("plan",),
        ("show", "topology"),
    ):
        cluster.holdfast(*verb)
    kept = [*(private / "runs").rglob("*.json*"), *(path for path in tmp_path.rglob("*") if path.is_file())]
    for path in kept:
        cluster.refuse_secrets(path.read_text(), str(path))
    cluster.refuse_secrets(json.dumps(cluster.design.as_json()), "the design")
    assert cluster.command_lines or KEPT_LAB
    cluster.refuse_secrets("\n".join(cluster.command_lines), "a process list during the first apply")
    for host in cluster.hosts:
        for place, argv in TALK.items():
            cluster.refuse_secrets(cluster.inside(host, *argv, check=False), f"{place} of {host}")
    measured(
        "places searched for secrets", f"{len(kept)} files, {len(cluster.hosts)} machines, {len(secrets)} secrets"
    )
