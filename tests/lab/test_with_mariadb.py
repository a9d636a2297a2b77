"""MariaDB and a shared folder join the running shop and its PostgreSQL, and a host that has all three dies."""

import json
import shutil
import time
from pathlib import Path

import pytest

from lab.cluster import IGNORED, LabCluster
from lab.figures import Measured
from lab.test_tls import renew_all

pytestmark = pytest.mark.lab

LAYERS = """\
  album: {kind: app, domains: [album.example.org], source: album, command: python3 album.py,
          packages: [python3-pymysql], database: albumdb, files: [uploads]}
  albumdb: {kind: database, engine: galera}
  uploads: {kind: files}
"""
# Asks the application on this very host, and again after an error, as a visitor would. Arguments: path, options.
ASK = """
. /etc/holdfast/app-album.env
path=$1; shift
curl --silent --show-error --fail --max-time 20 --retry 30 --retry-delay 1 --retry-max-time 30 --retry-all-errors \
    "$@" "http://$HOST:$PORT/$path"
"""


def test_no_upload_is_lost_with_the_host_of_the_writer(cluster: LabCluster, measured: Measured) -> None:
    """How long this may take is the business of `test_galera.py` and `test_shared_folders.py`."""
    acknowledged: dict[str, str] = {}

    def upload(host: str) -> None:
        name, text = f"picture-{len(acknowledged)}", f"came through {host}"
        cluster.inside(host, "sh", "-c", ASK, "ask", name, "--request", "PUT", "--data", text)
        acknowledged[name] = text

    def shown(host: str) -> object:
        return json.loads(cluster.inside(host, "sh", "-c", ASK, "ask", "all"))

    source = Path(__file__).parents[1] / "data/album"
    shutil.copytree(source, cluster.folder / "album", ignore=IGNORED, dirs_exist_ok=True)
    cluster.edit("  app: {", f"{LAYERS}  app: {{domains: [shop.example.org], database: database, ")
    cluster.holdfast("apply", "-y", timeout_s=900)
    renew_all(cluster)
    writer = cluster.leader("albumdb", seen=cluster.healthy())
    others = [host for host in cluster.hosts if host != writer]
    for host in (*others, writer):
        upload(host)
    cluster.lab.power_off(writer)
    cut_s = time.monotonic()
    upload(others[0])
    measured("the next upload was acknowledged after (s)", time.monotonic() - cut_s)
    assert shown(others[1]) == acknowledged
    cluster.power("on", writer)
    measured("both databases and the folder were whole again after (s)", cluster.ready())
    assert shown(writer) == acknowledged
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")
    cluster.ready()
