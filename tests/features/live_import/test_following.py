"""What a live import refuses, and what it learns from the files of an old cluster."""

import json
import subprocess
import sys
from dataclasses import asdict, replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from holdfast.common.errors import UsageError
from holdfast.config.errors import SpecError
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import LIVE_IMPORT_PREFIX
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.templates import program_source
from holdfast.core.opening import open_cluster, open_design, refuse_during_live_import
from holdfast.features.live_import.check import ServerFacts, find_refusals, find_warnings
from holdfast.features.live_import.old_cluster import copy_secrets, make_cluster_import
from holdfast.features.live_import.steps import with_live_import
from holdfast.host import records
from holdfast.state import authority
from tests.support.layouts import LIVE_IMPORT

SPEC = """\
name: shop
hosts: {a: 10.9.0.11, b: 10.9.0.12, c: 10.9.0.13}
layers:
  edge: {vip: 10.9.0.100}
  app: {source: site, php: ., domains: [a.example.org], files: [uploads], secrets: [KEY], closed_until_import: true}
  blog: {kind: app, source: site, php: ., domains: [b.example.org]}
  database: {}
  files: {}
"""


def make_cluster(folder: Path, spec: str = SPEC) -> Cluster:
    (folder / "site").mkdir(parents=True)
    (folder / "site/index.php").touch()
    (folder / "cluster.yaml").write_text(spec)
    cluster = open_cluster(folder / "cluster.yaml")
    cluster.vault.values_for(cluster.design, authority.now())
    cluster.vault.save()
    return cluster


@pytest.mark.slow
def test_operations_and_edits_that_would_break_the_copy_are_refused(tmp_path: Path) -> None:
    cluster = make_cluster(tmp_path)
    cluster.vault.set_operator_secret(f"{LIVE_IMPORT_PREFIX}app", json.dumps(asdict(LIVE_IMPORT)))
    cluster.vault.save()
    spec = open_design(cluster.file).spec
    refuse_during_live_import(spec, "blog", "a release")
    for layer in ("", "app", "database"):
        with pytest.raises(UsageError, match="a restore is not possible while app follows an old server"):
            refuse_during_live_import(spec, layer, "a restore")
    for before, after, message in (
        (", closed_until_import: true", "", "`closed_until_import` must stay"),
        ("files: [uploads]", "files: [media]", "must stay in `files`"),
        ("  app: {", "  shop: {kind: app, ", "lacks the layer app"),
    ):
        cluster.file.write_text(SPEC.replace(before, after))
        with pytest.raises((SpecError, UsageError), match=message):
            open_design(cluster.file)


@pytest.mark.slow
def test_an_old_cluster_is_followed_at_its_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = make_cluster(tmp_path / "old"), make_cluster(tmp_path / "new", SPEC.replace("10.9.0.", "10.9.1."))
    old.vault.set_operator_secret("given/app/token", "a $ and a \\")
    old.vault.save()
    members, layer = old.design.members_of("postgres"), new.design.spec.layers["app"]
    readings = {member: Reading(State.OK, "leader" if member.host == "b" else "replica") for member in members}
    monkeypatch.setattr(Cluster, "observe", AsyncMock(return_value=readings))

    live_import = make_cluster_import(new, layer, old.file)
    copy_secrets(new, live_import)
    with_live_import(new, layer, live_import).vault.save()

    assert (live_import.address, live_import.site_url) == ("10.9.0.12", "https://10.9.0.100:443")
    assert live_import.folders == {"uploads": "/var/lib/files/files/app+uploads"}
    assert live_import.mounted_folders == ("/srv/files/files/app+uploads",)
    old_values, new_values = (json.loads(cluster.vault.path.read_text()) for cluster in (old, new))
    assert [new_values[name] for name in ("app/key", "given/app/token")] == [old_values["app/key"], "a $ and a \\"]
    assert open_design(new.file).spec.live_imports["app"].cluster_file == "../old/cluster.yaml"
    with pytest.raises(UsageError, match="another running cluster"):
        make_cluster_import(new, layer, new.file)


def test_the_check_finds_unsuitable_folders_and_servers(tmp_path: Path) -> None:
    (tmp_path / "uploads/inner").mkdir(parents=True)
    (tmp_path / "uploads/link").symlink_to("/etc/passwd")
    (tmp_path / "alias").symlink_to("uploads/inner")
    folders = {name: f"{tmp_path}/{name}" for name in ("uploads", "alias", "missing")}
    argv = (
        sys.executable,
        "-I",
        "-c",
        program_source("holdfast.features.live_import", "survey"),
        json.dumps(folders),
    )
    facts = records.parse(ServerFacts, subprocess.check_output(argv))
    facts = replace(facts, has_systemd=True, is_cluster_host=True, sshd={"allowtcpforwarding": "no"})
    facts = replace(facts, closed_sites={"/earlier": ("shop", "/srv/a"), "/other": ("blog", "/srv/b")})

    assert [trap.problem for trap in find_refusals(facts, replace(LIVE_IMPORT, folders=folders))] == [
        "the old server is one host of a Holdfast cluster",
        "its sshd forbids port forwarding",
        "an earlier cutover has closed this site, so its data is older than that of its new cluster",
        f"{tmp_path}/uploads/inner is part of another imported folder",
        f"{tmp_path}/missing is not a folder on the old server",
    ]
    assert "1 links or special files" in next(find_warnings(facts)).problem
