"""Releases of two real applications are judged by their requests."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.judged_releases import BAD, BREAKS_OLD_CODE, GOOD, LAYERS, PATHS, SAVE, Case, visit, visitors
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

EDGE = "10.149.31.11"
SPEC = f"""\
name: judged
hosts: {{a: {EDGE}, b: 10.149.31.12}}
layers:
  edge: {{hosts: [a]}}
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  backup: {{}}
{LAYERS}"""
SCHEMA = "SELECT count(*) FROM information_schema.columns WHERE column_name = 'note'"


def write_sources(folder: Path) -> None:
    for app in PATHS:
        Case(app, "first", ()).write(folder)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "judged", SPEC, write_source=write_sources) as made:
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready()
        for app, paths in PATHS.items():
            seconds_until(lambda app=app: visit(EDGE, app, "/") == 200)
            for path in paths * 2:
                visit(EDGE, app, path)
        yield made


def release(site: LabCluster, case: Case, *options: str, expect: int | None = None) -> tuple[int, str]:
    case.write(site.folder)
    done = site.holdfast("release", "--app", case.app, "-y", *options, expect=expect, timeout_s=900)
    print(f"--- {case.app}, {case.name}\n{done.stderr}")
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def live_names(site: LabCluster, app: str) -> set[str]:
    return {site.inside(host, "cat", f"/opt/holdfast/app-{app}/current/release.txt") for host in site.hosts}


def is_stopped(site: LabCluster, case: Case) -> bool:
    """Release a bad case, and return whether it went back by itself, before a second server got it."""
    before = live_names(site, case.app)
    code, said = release(site, case)
    if not code:
        site.holdfast("release", "rollback", "--app", case.app, "-y")
    assert (live_names(site, case.app), site.drained()) == (before, "")
    return "the new release is worse" in said and f"changing {case.app}@b" not in said


def test_the_replay_stops_bad_releases_of_a_quiet_site(site: LabCluster, measured: Measured) -> None:
    # No replay sends a form, so those releases need not be tried.
    stopped = [case.name for case in BAD if "form" not in case.name and is_stopped(site, case)]
    measured(f"stopped, of {len(BAD)}", f"{len(stopped)}: {', '.join(stopped)}")
    assert len(stopped) >= 7


def test_a_quiet_site_is_released_almost_as_fast(site: LabCluster, measured: Measured) -> None:
    times_s: dict[tuple[str, ...], list[float]] = {(): [], ("--skip-judgement",): []}
    for number, options in enumerate([*times_s] * 2):
        started_s = time.monotonic()
        release(site, Case("wiki", f"line {number}", ()), *options, expect=0)
        times_s[options].append(time.monotonic() - started_s)
    judged_s, unjudged_s = map(min, times_s.values())
    measured("a release with and without the judgement (s)", f"{judged_s:.1f}, {unjudged_s:.1f}")
    with measured.in_time():
        assert judged_s <= 1.3 * unjudged_s


@pytest.mark.parametrize("line", ["changing tables@a", "going back"])
def test_a_killed_release_is_still_undone(site: LabCluster, line: str) -> None:
    before, case = live_names(site, "tables"), next(case for case in BAD if case.name == "broken template")
    case.write(site.folder)
    with site.running("release", "--app", "tables", "-y") as command:
        assert any(line in said for said in command.stderr)
    # The servers free the lock when they notice that the connection is gone.
    seconds_until(lambda: "is live again on every host" in release(site, case)[1], within_s=120)
    assert (live_names(site, "tables"), site.drained()) == (before, "")


def test_bad_releases_go_back_under_traffic(site: LabCluster, measured: Measured) -> None:
    stopped = []
    for case in BAD:
        with visitors(EDGE, case):
            stopped += [case.name] if is_stopped(site, case) else []
    measured(f"stopped, of {len(BAD)}", f"{len(stopped)}: {', '.join(stopped)}")
    assert len(stopped) >= 10


def test_no_good_release_is_refused_under_traffic(site: LabCluster, measured: Measured) -> None:
    refused = []
    for case in GOOD:
        with visitors(EDGE, case):
            refused += [f"{case.app}: {case.name}"] if release(site, case)[0] else []
    measured(f"refused, of {len(GOOD)}", refused)
    assert refused == []


def test_a_rehearsal_reports_on_a_copy_and_removes_it(site: LabCluster) -> None:
    site.holdfast("backup", "run", "-y", timeout_s=900)
    before, authority = live_names(site, "wiki"), site.authority.read_text()
    case = Case("wiki", "rehearsed", (*BREAKS_OLD_CODE.edits, ("templates/about.html", "", None)))
    _, said = release(site, case, "--rehearse", expect=1)
    assert "the migration took" in said
    assert "it blocked reads and writes of wiki_articlerevision for" in said
    assert "the live release with the new schema is no worse" in said
    assert "GET /about/ fails" in said
    assert "TemplateDoesNotExist" in said
    ask = ("app", "db", "--app", "wiki", "--", "-XAtc", SCHEMA)
    assert (site.holdfast(*ask).stdout.strip(), live_names(site, "wiki")) == ("0", before)
    assert [host for host in site.hosts if "holdfast-staging" in site.inside(host, "ls", "/var/lib")] == []
    assert (site.data("plan")["changes"], site.authority.read_text()) == ([], authority)


def test_visitors_leave_old_code_that_a_migration_broke(site: LabCluster, measured: Measured) -> None:
    with visitors(EDGE, BREAKS_OLD_CODE, paths=("/", "/about/", SAVE)) as answers:
        time.sleep(5)
        _, said = release(site, BREAKS_OLD_CODE, expect=0)
    saves = [status for path, status in answers if path == SAVE]
    measured("failed saves", f"{saves.count(500)} of {len(saves)}")
    assert said.index("moving all visitors") < said.index("changing wiki@b")
    assert "not-null constraint" in said
    assert (visit(EDGE, "wiki", SAVE), site.drained()) == (200, "")
    # Without --yes nothing is rolled back.
    assert "older code failed after" in site.holdfast("release", "rollback", "--app", "wiki", expect=1).stderr
