"""A cluster on Debian 14 takes over from one on Debian 13, while customers order and upload.

The old cluster has a tenth of the size benchmark's data; HOLDFAST_IMPORT_SCALE=1 selects all of it.
"""

from functools import partial
from pathlib import Path

import pytest
from benchmarks.sizes.dumps import Orders
from benchmarks.sizes.files import generate_files

from holdfast.engines.edge.dehydrated.build import PROGRAM as ACME_PROGRAM
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.engines import POSTGRES
from tests.support.lab.live_moves import (
    CHECKSUMS,
    COPY_TIMEOUT_S,
    LARGE_DISKS,
    NEW_UPLOADS,
    SCALE,
    assert_nothing_lost,
    assert_tables_arrived,
)
from tests.support.lab.live_sites import Shop, through_cluster
from tests.support.lab.measurements import Measured
from tests.support.lab.neighbours import connected

pytestmark = [pytest.mark.lab, pytest.mark.long]

TIMEOUT_S = COPY_TIMEOUT_S
SPEC = """\
name: {name}
hosts: {{a: {network}.11, b: {network}.12, c: {network}.13}}
layers:
  edge: {{vip: {network}.100, acme: ops@example.org, acme_server: "https://{network}.99/directory"}}
  files: {{}}
{layers}"""
LAYERS = Shop.layers.replace("files: [uploads],", "files: [uploads], secrets: [SECRET_KEY],")
OLD_LAYERS = LAYERS.replace("closed_until_import: true", "closed_until_import: false").replace(
    "database: {}", "database: {parameters: {wal_level: logical}}"
)
OLD_SPEC = SPEC.format(name="upgrade-old", network="10.102.1", layers=OLD_LAYERS)
NEW_SPEC = SPEC.format(name="upgrade-new", network="10.102.2", layers=f"{LAYERS}  backup: {{}}\ndebian: 14\n")
# No authority answers here, so the old cluster's own certificate plays the public one.
PLANT_CERTIFICATE = """
import json, pathlib, subprocess
settings = json.loads(pathlib.Path("/etc/holdfast/acme/settings.json").read_text())
chain, key = (pathlib.Path(settings["edge"][name]).read_text() for name in ("own_certificate", "own_key"))
bundle = json.dumps({"authority": "", "chain": chain, "key": key})
subprocess.run(["PROGRAM", "adopt"], input=bundle, text=True, check=True)
""".replace("PROGRAM", ACME_PROGRAM)


def grow_old_cluster(cluster: LabCluster, tmp_path: Path) -> Orders:
    """Add the size benchmark's tables and files to the shop."""
    orders, dump = Orders(SCALE), tmp_path / "orders.sql"
    orders.write_dump(dump, POSTGRES.name)
    statements = f"SET ROLE app;\n{dump.read_text()}"
    cluster.inside(cluster.leader(POSTGRES.name), *POSTGRES.client, "app", stdin=statements, timeout_s=TIMEOUT_S)
    generate_files(tmp_path / "files/archive", SCALE)
    cluster.holdfast("app", "import", "--files", str(tmp_path / "files"), "--replace", "-y", timeout_s=TIMEOUT_S)
    return orders


def test_a_cluster_moves_to_the_next_debian(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, measured: Measured
) -> None:
    shop = Shop()
    make_cluster = partial(own_cluster, tmp_path_factory, write_source=shop.write_source, options=LARGE_DISKS)
    with (
        make_cluster("upgrade-old", OLD_SPEC) as old,
        make_cluster("upgrade-new", NEW_SPEC) as new,
        connected(old, new),
    ):
        for cluster in (old, new):
            cluster.holdfast("apply", "-y", timeout_s=TIMEOUT_S)
            cluster.ready(TIMEOUT_S)
        orders = grow_old_cluster(old, tmp_path)
        old.inside("b", "python3", "-c", PLANT_CERTIFICATE)
        with through_cluster(shop, old).running() as stale:
            stale.await_writes()
            source = ("--from", str(old.file), "--site", f"https+insecure://{old.design.spec.edge.vip}")
            new.holdfast("app", "import", *source, "--replace", "-y", timeout_s=TIMEOUT_S)
            with through_cluster(shop, new, old.authority).running() as moved:
                moved.await_writes()
                new.holdfast("app", "import", "--cutover", "-y", timeout_s=TIMEOUT_S)
                moved.await_writes()
        pause_s = max(moved.orders.longest_pause_s(), moved.uploads.longest_pause_s())
        measured("longest time without a write (s)", pause_s)
        read_secret = ("grep", "^SECRET_KEY=", "/etc/holdfast/app.env")
        is_secret_equal = new.inside("a", *read_secret) == old.inside("a", *read_secret)
        assert is_secret_equal

        lost_leader = new.leader("postgres")
        new.power("off", lost_leader)
        leader = new.leader("postgres", within_s=90)
        keys = new.inside(leader, *shop.engine.client, "app", stdin=shop.orders_query).split()
        files = set(new.inside(leader, "sh", "-c", CHECKSUMS, NEW_UPLOADS, timeout_s=TIMEOUT_S).splitlines())
        assert_nothing_lost((set(keys), files), moved, stale)
        assert set(old.inside("a", "sh", "-c", CHECKSUMS, NEW_UPLOADS, timeout_s=TIMEOUT_S).splitlines()) <= files
        assert_tables_arrived(new, POSTGRES, orders)
        new.power("on", lost_leader)
        new.ready(TIMEOUT_S)
        new.holdfast("backup", "run", "-y", timeout_s=TIMEOUT_S)
        assert "tables read" in new.holdfast("backup", "prove", "-y", timeout_s=TIMEOUT_S).stderr
        with measured.in_time():
            assert pause_s <= 5
