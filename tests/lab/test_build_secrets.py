"""A build gets its secrets, and no program of the server's root has them in its environment.

Every build fails at its end. So its output is shown, and nothing is applied.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.lab.cluster import own_cluster
from tests.support.lab.installed import BUILD, run

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: secrets
hosts: {a: 10.157.2.11}
layers:
  edge: {}
  backup: false
  app: {source: site, command: sleep infinity, database: none, build_secrets: [TOKEN], HOW}
"""
SECRET = "marker-4711 \"quoted\" $HOME `id` \\ 'single'"
# The pause is for the watcher. The image has no `sleep`.
PROBE = """
i=0; while [ $i -lt 500000 ]; do i=$((i + 1)); done
echo "length=${#TOKEN}"
exit 1
"""
DOCKERFILE = """FROM scratch
COPY . /
RUN --mount=type=secret,id=TOKEN read -r TOKEN < /run/secrets/TOKEN; . /probe
"""
# Lists the user and the name of each process that has the secret in its environment.
WATCH = """
while sleep 0.1; do
    for file in $(grep -ls 'TOKEN=marker-471[1]' /proc/[0-9]*/environ); do
        ps -o uid=,comm= -p "$(echo "$file" | cut -d/ -f3)"
    done
done >> /run/holders
"""


def write_site(folder: Path) -> None:
    """Write a source that is also the root of an image, with a shell and nothing else."""
    site = folder / "site"
    libraries = re.findall(r"/\S+", subprocess.check_output(("ldd", "/bin/sh"), text=True))
    for path in ("/bin/sh", *libraries):
        (site / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, site / path[1:])
    (site / "probe").write_text(PROBE)
    (site / "Dockerfile").write_text(DOCKERFILE)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    spec = SPEC.replace("HOW", "build: [sh probe]")
    with own_cluster(tmp_path_factory, "secrets", spec, write_source=write_site) as made:
        made.holdfast("secret", "set", "TOKEN", stdin=SECRET)
        made.inside("a", "systemd-run", "--quiet", "--expand-environment=no", "sh", "-c", WATCH)
        yield made


@pytest.mark.parametrize("how", ["image: Dockerfile", "build: [sh probe]"])
def test_only_the_user_of_a_build_has_its_secrets(cluster, how):
    cluster.file.write_text(SPEC.replace("HOW", how))
    cluster.inside("a", "truncate", "--size=0", "/run/holders")
    said = run(cluster.folder, sys.executable, "-c", BUILD, expect=1)
    assert f"length={len(SECRET)}" in said
    holders = {tuple(line.split()) for line in cluster.inside("a", "cat", "/run/holders").splitlines()}
    print(holders)
    assert holders
    assert [holder for holder in holders if holder[0] == "0"] == []
