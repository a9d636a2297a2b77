"""A running site moves in from a plain Debian 12 server, while customers order and upload.

The tests of one engine tell one story, so they run in this order on one lab. The old server has a tenth of the size
benchmark's data; HOLDFAST_IMPORT_SCALE=1 selects all of it.
"""

import re
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from benchmarks.sizes.dumps import Orders

from holdfast.features.app_import.folders import find_upload_folders
from tests.support.lab import agency, live_sites
from tests.support.lab.cluster import own_cluster
from tests.support.lab.live_moves import (
    CHECKSUMS,
    COPY_TIMEOUT_S,
    LARGE_DISKS,
    NEW_UPLOADS,
    THAW,
    Move,
    assert_nothing_lost,
    assert_tables_arrived,
    cut_over_under_load,
    cut_power_in_the_pause,
    grow_old_site,
)
from tests.support.lab.live_sites import SITES, straight_to
from tests.support.lab.live_wordpress import FOLDER, WordPress
from tests.support.lab.measurements import Measured
from tests.support.lab.old_server import old_server

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

NETWORKS = {"postgres": "10.102.0", "wordpress": "10.103.0"}
SPEC = """\
name: live-{name}
hosts: {{a: {network}.11, b: {network}.12, c: {network}.13}}
layers:
  edge: {{vip: {network}.100}}
  files: {{}}
{layers}"""


@pytest.fixture(scope="module", params=SITES)
def move(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Move]:
    site, network = SITES[request.param], NETWORKS[request.param]
    # The old server sorts text by another locale, which an import refuses unless the file chooses an order.
    layers = site.layers.replace("database: {}", "database: {collation: C.UTF-8}")
    spec = SPEC.format(name=request.param, network=network, layers=layers)
    with (
        own_cluster(
            tmp_path_factory, request.param, spec, write_source=site.write_source, options=LARGE_DISKS
        ) as cluster,
        old_server(cluster, f"{network}.50", *site.units, packages=site.packages) as old,
    ):
        # A lab that was kept has both sides already.
        if not old.run("find", site.uploads, "-maxdepth", "0", check=False):
            site.install(old, cluster.folder)
        if not cluster.authority.exists():
            cluster.holdfast("apply", "-y", timeout_s=600)
        cluster.ready(300)
        yield Move(site, cluster, old)


@pytest.fixture(scope="module")
def orders(move: Move, tmp_path_factory: pytest.TempPathFactory) -> Orders:
    return grow_old_site(move, tmp_path_factory.mktemp("data"))


def test_the_copy_survives_power_cuts_of_the_leader(move: Move, orders: Orders, measured: Measured) -> None:
    def cut_power(host: str) -> None:
        move.cluster.lab.power_off(host)
        assert move.leader() != host
        move.cluster.power("on", host)
        move.await_copy()
        move.cluster.ready(COPY_TIMEOUT_S)

    leader, started_s = move.leader(), time.monotonic()
    move.kill_after(f"{move.old.address}: ", *move.start_words)
    move.start()
    with move.customers() as traffics:
        assert move.await_facts(lambda facts: "database" in facts)["database"] == "copying"
        cut_power(leader)
        measured("copy with a power cut (s)", time.monotonic() - started_s)
        cut_power(move.leader())

    assert_nothing_lost(move.old_data(), *traffics)
    assert_tables_arrived(move.cluster, move.site.engine, orders)
    for words in (("release", "-y"), ("restore", "--latest", "-y"), ("remove", "-y")):
        assert "follows an old server" in move.cluster.holdfast(*words, expect=2).stderr


def test_the_old_site_reopens_by_itself_at_the_deadline(move: Move) -> None:
    with move.customers() as (moved, stale):
        move.kill_after("waiting until", "app", "import", "--cutover", "-y", "--deadline", "10")
        move.pause_and_freeze(deadline_s=10)
        move.await_state("following", timeout_s=60)
        stale.await_writes()
        move.old.run("sh", "-c", THAW)
        moved.await_writes()
    assert "the deadline of 10 s passed" in move.record()["failure"]
    assert_nothing_lost(move.old_data(), moved, stale)


def test_the_old_site_reopens_after_its_own_power_cut_in_the_pause(move: Move) -> None:
    with move.customers() as (moved, stale):
        move.pause_and_freeze(deadline_s=30)
        move.old.power_off()
        move.old.power_on()
        moved.await_writes()
        move.await_copy()
    assert move.record()["failure"] == "the old server was restarted"
    assert_nothing_lost(move.old_data(), moved, stale)


def test_one_side_serves_after_a_power_cut_of_the_leader_in_the_pause(move: Move) -> None:
    cut_power_in_the_pause(move)


def test_the_cutover_is_short_and_loses_nothing(move: Move, orders: Orders, measured: Measured) -> None:
    # After the earlier tests the copy is there already. Alone, this test is a whole move.
    with straight_to(move.site, move.old).running() as stale:
        started_s = time.monotonic()
        move.start()
        move.await_copy()
        measured("until the copy is complete (s)", time.monotonic() - started_s)
        stale.await_writes()
    cut_over_under_load(move, measured, stale)
    assert_tables_arrived(move.cluster, move.site.engine, orders)


def test_the_old_site_can_be_reopened_and_an_abort_leaves_no_trace(move: Move) -> None:
    assert "an earlier cutover has closed" in move.cluster.holdfast(*move.start_words, expect=1).stderr
    move.go_back()
    traces = move.traces()
    assert not re.search("holdfast.(cutover|import)", traces)
    assert "Changes on the old server" in move.cluster.holdfast(*move.start_words, "--plan").stdout
    assert move.traces() == traces

    with straight_to(move.site, move.old).running() as stale:
        move.start()
        move.await_facts(lambda facts: "database" in facts)
        # Repeating the command replaces the keys, of which each host has one.
        move.start()
        assert re.findall(r'run serve (.)".*from="[\d.]+\.(\d+)"', move.traces()) == [
            ("a", "11"), ("b", "12"), ("c", "13")
        ]  # fmt: skip
        with move.cluster.running("app", "import", "--abort", "-y"):
            move.await_state("aborted", timeout_s=60)
        move.cluster.holdfast("app", "import", "--abort", "-y", timeout_s=COPY_TIMEOUT_S)
        stale.await_writes()

    assert move.traces() == traces
    assert_nothing_lost(move.old_data(), stale)
    assert move.cluster.inside("a", "sh", "-c", CHECKSUMS, NEW_UPLOADS) == ""
    assert "importer" not in {member["component"] for member in move.cluster.healthy()["members"]}


@pytest.fixture
def wordpress(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Move]:
    """A running WordPress site on the old server, and three machines without a cluster file."""
    site, network = WordPress(), NETWORKS["wordpress"]
    spec = agency.MACHINES.replace(agency.NETWORK, network)
    with (
        own_cluster(tmp_path_factory, "live-wordpress", spec, "agency", options=LARGE_DISKS) as cluster,
        old_server(cluster, f"{network}.50", *site.units) as old,
    ):
        if not (cluster.folder / "old").exists():
            agency.make_old_site(cluster)
        site.write_source(cluster.folder)
        site.install(old, cluster.folder)
        cluster.file.unlink()
        try:
            yield Move(site, cluster, old, copy_count=3)
        finally:
            if not cluster.file.exists():
                cluster.file.write_text(spec)


def test_wordpress_moves_from_mariadb_with_a_short_pause(
    wordpress: Move, tmp_path: Path, measured: Measured, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Four customers at the usual pace would keep a processor busy with WordPress.
    monkeypatch.setattr(live_sites, "ORDER_INTERVAL_S", 0.3)
    move, cluster, network = wordpress, wordpress.cluster, NETWORKS["wordpress"]
    orders = grow_old_site(move, tmp_path)
    servers = (f"a={network}.11", f"b={network}.12", f"c={network}.13", "--vip", f"{network}.100")
    source = ("--from", f"{move.old.address}:{FOLDER}", "--site", f"http://{move.old.address}")
    with straight_to(move.site, move.old).running() as stale:
        cluster.holdfast("app", "move", str(cluster.folder / "old"), *servers, *source, "-y", timeout_s=1200)
        local_copy = find_upload_folders(cluster.design, "app", "wp-content/uploads")[0].local_copy
        assert local_copy
        move = replace(move, new_uploads=local_copy.path)
        move.await_copy()
        leader = move.leader()
        cluster.power("off", leader)
        assert move.leader() != leader
        stale.await_writes()
        cluster.power("on", leader)
        cluster.ready(COPY_TIMEOUT_S)
        move.await_copy()
    assert_tables_arrived(move.cluster, move.site.engine, orders)
    cut_power_in_the_pause(move)
    cut_over_under_load(move, measured, stale)
