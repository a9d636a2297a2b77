"""The modes of an application: how a host derives them, how hosts agree on maintenance, and what an import pauses."""

import shlex
import subprocess
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from holdfast.common.errors import UsageError
from holdfast.core.contract.hooks.live_import import LiveImport, hooks_folder, opened_file
from holdfast.core.contract.hooks.modes import MAX_PAGE_BYTES, Mode
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.render import render_design
from holdfast.engines.edge.haproxy import modes
from holdfast.engines.edge.haproxy.readings import read_modes
from holdfast.engines.edge.haproxy.service import maintenance, probe
from holdfast.engines.edge.haproxy.service.modes import Application, ModeSettings, Switch, run_hook
from holdfast.features.maintenance.steps import make_page, read_page
from holdfast.host import peers, records
from holdfast.host.errors import HostError
from tests.support.cluster_files import build_spec, cached_design, cluster_file
from tests.support.tls import certified, one_call

LIVE_IMPORT = LiveImport("app", "0123abcd", "192.0.2.1", "https://192.0.2.1:443")
LAYERS = """edge: {}, database: {},
  app: {source: web, command: web, domains: [a.example.org], closed_until_import: true, before_release: migrate,
    mail: catch, workers: {queue: {command: echo worked}}, schedule: {report: {command: report, at: daily}}},
  blog: {kind: app, source: web, command: web, domains: [b.example.org], workers: {queue: {command: work}}}"""


def make_host(folder: Path) -> ModeSettings:
    (folder / "modes").mkdir(parents=True)
    applications = {
        "app": Application(awaits_import=True, opened_file=str(folder / "opened")),
        "blog": Application(),
        "wiki": Application(awaits_import=True),
    }
    return ModeSettings(applications, folder / "state", folder / "modes", folder / "held", "/none", {}, 0, "", "")


def modes_on(host: ModeSettings) -> dict[str, str]:
    return probe.collect(str(host.modes_dir))["modes"]


def importing_files() -> dict[str, str]:
    return render_design(cached_design(replace(build_spec(cluster_file(LAYERS)), live_imports={"app": LIVE_IMPORT})))


def test_only_the_commit_opens_an_application_and_nothing_closes_it_again(tmp_path: Path) -> None:
    host = make_host(tmp_path)
    for hook, expected in ((Mode.FORWARD, "forward"), (Mode.HOLD, "hold"), (Mode.OPEN, "forward")):
        run_hook(host, "app", hook)
        assert modes_on(host) == {"app": expected, "wiki": "closed"}
    (tmp_path / "opened").touch()
    for hook in (Mode.OPEN, Mode.HOLD, Mode.FORWARD):
        run_hook(host, "app", hook)
        assert modes_on(host) == {"wiki": "closed"}


def test_the_end_of_maintenance_restores_the_former_mode(tmp_path: Path) -> None:
    host = make_host(tmp_path)
    run_hook(host, "app", Mode.HOLD)
    for name, former_mode in (("app", Mode.HOLD), ("blog", Mode.OPEN), ("wiki", Mode.CLOSED)):
        assert maintenance.set_page(host, name, "<p>\nü").mode is Mode.MAINTENANCE
        assert (host.modes_dir / name).read_bytes() == "maintenance\n<p>\nü".encode()
        assert maintenance.set_page(host, name, "").mode is former_mode
    with pytest.raises(HostError, match="has no application"):
        maintenance.set_page(host, "../etc", "page")


def test_a_removed_application_leaves_nothing_behind(tmp_path: Path) -> None:
    host = make_host(tmp_path)
    maintenance.set_page(host, "blog", "page")
    assert maintenance.adopt(replace(host, applications={}), {"blog": Switch(2**63, "page")}) == {}
    assert modes_on(host) == {}


def test_two_hosts_end_with_the_latest_switch_of_each_application(tmp_path: Path) -> None:
    first, second, tls_dir = make_host(tmp_path / "a"), make_host(tmp_path / "b"), certified(tmp_path / "tls")
    maintenance.set_page(first, "blog", "outdated")
    maintenance.set_page(second, "blog", "")
    maintenance.set_page(first, "wiki", "current")
    with one_call(peers.TlsServer(tls_dir, partial(maintenance.answer, second), 5)) as (address, port):
        caller = replace(first, peers={"b": address}, port=port, tls_dir=str(tls_dir))
        assert maintenance.exchange(caller, ["b"]) == {}
    assert modes_on(first) == modes_on(second) == {"app": "forward", "wiki": "maintenance"}
    assert list(maintenance.exchange(caller, ["b"])) == ["b"]


def test_a_switch_wins_although_the_clock_has_gone_back(tmp_path: Path) -> None:
    host = make_host(tmp_path)
    maintenance.adopt(host, {"blog": Switch(2**63, "from the future")})
    assert maintenance.set_page(host, "blog", "").mode is Mode.OPEN


def test_a_mode_is_neither_a_fault_nor_a_warning() -> None:
    assert read_modes({"modes": {"app": "maintenance"}}) == Reading(State.OK, facts={"mode of app": "maintenance"})


@pytest.mark.parametrize("content", [b" \n", b"\xff", b"x" * (MAX_PAGE_BYTES + 1)], ids=["empty", "binary", "large"])
def test_a_page_that_cannot_be_served_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "page.html").write_bytes(content)
    with pytest.raises(UsageError, match=r"page\.html: the page"):
        read_page(tmp_path / "page.html")


def test_a_message_is_plain_text() -> None:
    assert "&lt;b&gt; {x}" in make_page("<b> {x}")


def test_a_live_import_concerns_only_its_application() -> None:
    files, gate = importing_files(), opened_file(LIVE_IMPORT)
    settings = records.parse(ModeSettings, files[f"a{modes.SETTINGS}"])
    assert settings.applications == {"app": Application(True, gate), "blog": Application()}
    assert settings.peers == {"b": "10.5.0.2", "c": "10.5.0.3"}
    assert f"a{hooks_folder('app')}/edge" in files
    assert "backend old_app\n" in files["a/etc/haproxy/haproxy.cfg"]
    assert "backend old_blog" not in files["a/etc/haproxy/haproxy.cfg"]
    assert f"ConditionPathExists={gate}\n" in files["a/etc/systemd/system/app-job-report.service"]
    assert f"[ -e {gate} ] || queue=stranger" in files["a/usr/local/lib/holdfast/mail-admit"]
    assert "before release" not in files["a/PARTS.txt"]
    assert gate not in files["a/etc/systemd/system/app.service"]
    assert gate not in files["a/etc/systemd/system/app-blog-worker-queue.service"]


@pytest.mark.slow
def test_a_worker_starts_by_itself_at_the_commit(tmp_path: Path) -> None:
    unit = importing_files()["a/etc/systemd/system/app-worker-queue.service"]
    command = unit.partition("\nExecStart=")[2].partition("\n")[0].replace("$$", "$")
    # The first word only sets the application's variables.
    _, *argv = shlex.split(command.replace(opened_file(LIVE_IMPORT), str(tmp_path / "opened")))
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as worker:
        try:
            with pytest.raises(subprocess.TimeoutExpired):
                worker.wait(0.3)
        finally:
            (tmp_path / "opened").touch()
        assert worker.communicate(timeout=10)[0].endswith("worked\n")
