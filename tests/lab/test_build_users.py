"""A build without an image is confined from a server's first build on, and shares nothing with another application's.

Every build fails at its end. So its output is shown, and the server stays one on which nothing was applied.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.installed import BUILD, from_commit, run

pytestmark = [pytest.mark.lab, pytest.mark.long]

VERSION_1_1 = "a5b5e8b31f5c69a25f06d8b5b97abd26443bcef9"
ADDRESS = "10.157.1.11"
# The test's own servers listen on the port of the application `hidden`, and on one that the cluster does not use.
PORTS = {"internal-port": 8052, "other-port": 8099}
SPEC = f"""\
name: builders
hosts: {{a: {ADDRESS}}}
layers:
  edge: {{}}
  one: {{kind: app, source: site, command: sleep infinity, database: none, domains: [one.test]}}
  two: {{kind: app, source: site, command: sleep infinity, database: none, domains: [two.test]}}
  hidden: {{kind: app, source: site, command: sleep infinity, database: none, domains: [hidden.test], port: 8052}}
"""
PROBE = f"""
echo "user=$(id -un)"
for port in {" ".join(map(str, PORTS.values()))}; do
    (exec 3<>/dev/tcp/{ADDRESS}/$port; printf 'GET /marker HTTP/1.0\\r\\n\\r\\n' >&3; tail -n 1 <&3)
done
cat /dev/shm/marker /tmp/marker "$HOME/marker" /proc/[0-9]*/root/run/neighbour/marker 2>/dev/null
echo "found=shared-memory-of-$1" > /dev/shm/marker
echo "found=temporary-file-of-$1" > /tmp/marker
echo "found=cache-of-$1" > "$HOME/marker"
exit 1
"""
SERVE = """
mkdir "/run/$0" && echo "found=$0" > "/run/$0/marker"
systemd-run --quiet --uid="$2" python3 -m http.server --directory "/run/$0" "$1"
until (: <>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; do sleep 0.2; done
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    def write_site(folder: Path) -> None:
        (folder / "site").mkdir(exist_ok=True)
        (folder / "site/probe").write_text(PROBE)

    with own_cluster(tmp_path_factory, "builders", SPEC, write_source=write_site) as made:
        for name, port in PORTS.items():
            made.inside("a", "bash", "-ec", SERVE, name, str(port), "root")
        # Stands for any other program that runs as nobody. The server's files are visible through its process.
        made.inside("a", "bash", "-ec", SERVE, "neighbour", "8098", "nobody")
        yield made


def probe(cluster: LabCluster, layer: str, python: str | Path = sys.executable) -> tuple[str, set[str]]:
    """Return the user of an application's build, and the markers that it has read."""
    cluster.file.write_text(SPEC.replace(f"[{layer}.test]", f"[{layer}.test], build: [bash probe {layer}]"))
    said = run(cluster.folder, python, "-c", BUILD, expect=1)
    print(said)
    output = said.rpartition("(exit code 1)")[2]
    return re.findall(r"user=(\S+)", output)[0], set(re.findall(r"found=(\S+)", output))


def test_a_build_reaches_only_what_belongs_to_its_application(cluster: LabCluster, tmp_path: Path) -> None:
    # Each attempt succeeds under version 1.1, which shows that it is a valid one.
    old_python = from_commit(tmp_path / "version", VERSION_1_1).resolve().with_name("python")
    assert probe(cluster, "one", old_python) == ("nobody", {"internal-port", "other-port", "neighbour"})
    assert "shared-memory-of-one" in cluster.inside("a", "cat", "/dev/shm/marker")

    first_user, found = probe(cluster, "one")
    assert found == {"other-port"}
    second_user, found = probe(cluster, "two")
    assert found == {"other-port"}
    assert len({first_user, second_user, "nobody", "root"}) == 4
    assert probe(cluster, "one") == (first_user, {"other-port", "cache-of-one"})
    assert "holdfast" not in cluster.inside("a", "nft", "list", "tables")
