"""The operator's side of a live import, with made-up answers from an old server that may have been hacked."""

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import LiveImport, armed_file
from holdfast.core.contract.probes import Reading, State
from holdfast.core.errors import RunError
from holdfast.core.opening import open_cluster
from holdfast.features.live_import import check as following_check
from holdfast.features.live_import import cutover as workflow
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.check import FolderFacts, ServerFacts
from holdfast.features.live_import.cutover_state import Record
from holdfast.features.live_import.keys import make_grant
from holdfast.features.live_import.steps import with_live_import, with_site
from holdfast.ssh.connection import Output
from tests.support.layouts import LIVE_IMPORT

pytestmark = pytest.mark.slow

SPEC = """\
name: shop
hosts: {edge: 10.9.0.11, web: 10.9.0.12, data: 10.9.0.13}
layers:
  edge: {hosts: [edge]}
  app: {hosts: [web], source: site, php: ., domains: [a.example.org], files: [uploads], closed_until_import: true}
  database: {hosts: [data]}
  backup: false
"""
FILES_ONLY = replace(LIVE_IMPORT, database="")


@dataclass
class Host:
    """A host that keeps marker files, and on which no other command succeeds."""

    markers: set[str] = field(default_factory=set)

    async def run(self, argv: Sequence[str], **_options: object) -> Output:
        if argv[0] == "rm":
            self.markers.discard(argv[-1])
        elif "touch" in " ".join(argv):
            self.markers.add(argv[-1])
        elif argv[-1] not in self.markers:
            return Output(1)
        return Output(0)


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> dict[str, Host]:
    wires = {name: Host() for name in ("edge", "web", "data")}

    @asynccontextmanager
    async def require_fleet(_cluster: Cluster) -> AsyncIterator[object]:
        yield SimpleNamespace(wires=wires, unreachable={})

    monkeypatch.setattr(Cluster, "require_fleet", require_fleet)
    return wires


def importing(folder: Path, live_import: LiveImport) -> workflow.RunningImport:
    (folder / "site").mkdir(parents=True)
    (folder / "site/index.php").touch()
    (folder / "cluster.yaml").write_text(SPEC)
    cluster = open_cluster(folder / "cluster.yaml")
    layer = cluster.design.spec.layers["app"]
    cluster = with_live_import(cluster, layer, live_import)
    return workflow.RunningImport(cluster, layer, live_import, is_old_server_lost=False)


def check(
    folder: Path, monkeypatch: pytest.MonkeyPatch, site: str = "", names: Sequence[str] = ("uploads",)
) -> following_check.Check:
    """Check an old server that reports the folders ``names``, and has no public certificate."""
    facts = ServerFacts((3, 11), True, False, {}, {}, {name: FolderFacts(f"/var/www/{name}") for name in names})
    old_server = SimpleNamespace(
        wire=SimpleNamespace(run=AsyncMock(return_value=Output(0, json.dumps(asdict(facts)))))
    )
    monkeypatch.setattr(following_check, "open_old_server", lambda *_arguments: nullcontext(old_server))
    monkeypatch.setattr(following_check, "_check_cluster", AsyncMock(return_value=[]))
    running = importing(folder, FILES_ONLY)
    draft = with_live_import(running.cluster, running.layer, with_site(FILES_ONLY, site, running.cluster.design.spec))
    return asyncio.run(following_check.check_old_server(draft, draft, running.layer, is_database_known=True))


@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize("names", [("uploads", "invoices"), ("invoices",), ()])
def test_the_old_server_chooses_no_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names: list[str]) -> None:
    with pytest.raises(RunError, match="other folders than were asked for"):
        check(tmp_path, monkeypatch, names=names)


@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize("site", ["", "https://192.0.2.7:8443"])
def test_a_site_without_a_certificate_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, site: str) -> None:
    result = check(tmp_path, monkeypatch, site)
    assert ["--site http://192.0.2.7" in trap.remedy for trap in result.refusals] == [True]
    assert result.live_import.verifies_site


@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize(
    ("site", "url"),
    [("http://192.0.2.7", "http://192.0.2.7:80"), ("https+insecure://192.0.2.7", "https://192.0.2.7:443")],
)
def test_the_operator_may_choose_an_unsafe_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, site: str, url: str
) -> None:
    result = check(tmp_path, monkeypatch, site)
    assert (result.refusals, result.live_import.site_url, result.live_import.verifies_site) == ((), url, False)
    assert "passwords" in result.warnings[0].problem


def test_each_host_has_its_own_key_and_the_rights_of_its_role(tmp_path: Path) -> None:
    running = importing(tmp_path, LIVE_IMPORT)
    design, hosts = running.cluster.design, ("edge", "web", "data")
    grants = [make_grant(design, LIVE_IMPORT, host, "", "") for host in hosts]
    assert [(grant.voters, grant.folders, grant.user, grant.tunnel) for grant in grants] == [
        (("edge",), (), "", ""),
        (("web", "folder uploads on web"), ("/var/www/uploads",), "", ""),
        (("data", "database"), (), "postgres", "127.0.0.1:5432"),
    ]
    assert {f"importer/key/{host}" for host in hosts} <= {secret.name for secret in design.secrets()}


def cut_over(folder: Path, monkeypatch: pytest.MonkeyPatch, first_state: str, last_state: str, fact: str) -> Record:
    """Run a cutover against an old server that claims that all jobs have voted. ``fact`` is the job's own report."""
    running, calls = importing(folder, FILES_ONLY), list[str]()

    async def call(_type: type, method: str, may_pause: bool = False, **_arguments: Any) -> Record:
        calls.append(method)
        await asyncio.sleep(0.01)
        return Record(last_state if may_pause or len(calls) > 20 else cutover_state.VERIFYING)

    old_server = SimpleNamespace(read_record=AsyncMock(return_value=Record(first_state)), call=call)
    readings = dict.fromkeys(running.cluster.design.members, Reading(State.OK, facts={running.jobs[0]: fact}))
    monkeypatch.setattr(workflow, "open_old_server", lambda *_arguments: nullcontext(old_server))
    monkeypatch.setattr(workflow, "observe", AsyncMock(return_value=readings))
    return asyncio.run(workflow._commit(running, 30))


@pytest.mark.parametrize("first_state", [cutover_state.COMMITTED, cutover_state.FOLLOWING])
def test_a_commit_before_the_copy_is_complete_is_not_believed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hosts: dict[str, Host], first_state: str
) -> None:
    with pytest.raises(RunError, match="may have been hacked"):
        cut_over(tmp_path, monkeypatch, first_state, cutover_state.COMMITTED, "copying")
    assert not any(host.markers for host in hosts.values())


def test_the_hosts_are_armed_for_the_pause_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hosts: dict[str, Host]
) -> None:
    with pytest.raises(RunError, match="was cancelled"):
        cut_over(tmp_path / "cancelled", monkeypatch, cutover_state.FOLLOWING, cutover_state.FOLLOWING, "0.5")
    assert not any(host.markers for host in hosts.values())
    assert (
        cut_over(tmp_path, monkeypatch, cutover_state.FOLLOWING, cutover_state.COMMITTED, "0.5").state
        == cutover_state.COMMITTED
    )
    assert hosts["edge"].markers == hosts["web"].markers == {armed_file(FILES_ONLY)}
