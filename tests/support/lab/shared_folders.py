"""A cluster with a shared folder, and ways to damage that folder."""

from collections.abc import Iterator
from contextlib import contextmanager

from holdfast.engines.files.gluster.build import UPKEEP_NAME
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import seconds_until

FOLDER, COPY = "/var/lib/app/uploads", "/var/lib/files/uploads/app"
# As programs for uploads do: a new file, then its name; nobody asks for more (fsync). Arguments: prefix, count.
UPLOAD = f"""
import os, sys, time
longest = 0
for number in range(int(sys.argv[2])):
    begun = time.monotonic()
    with open("{FOLDER}/.new-" + sys.argv[1], "wb") as file:
        file.write(os.urandom(100) * 1000)
    os.rename(file.name, f"{FOLDER}/{{sys.argv[1]}}-{{number}}")
    longest = max(longest, time.monotonic() - begun)
    print(number, longest, flush=True)
"""
WAIT_S = 8.0
SPEC = """\
name: folder
hosts: {a: 10.86.2.11, b: 10.86.2.12, c: 10.86.2.13}
layers:
  app: {source: well, command: python3 well.py, files: [uploads]}
  uploads: {kind: files}
"""


@contextmanager
def failed_create(site: LabCluster) -> Iterator[None]:
    """Have a file without its handle while the block runs; afterwards it must heal by itself.

    Immutable directories stop the engine where a full disk does, without a race against `storage.reserve`.
    """

    def everywhere(script: str) -> set[str]:
        return {site.inside(host, "sh", "-ec", script).strip() for host in site.hosts}

    chattr = f"find {COPY}/../.glusterfs/?? -type d -print0 | xargs -0 chattr"
    links, upload = f"stat --format=%h {COPY}/refused", f"{FOLDER}/refused"
    # Nothing earlier must be the reason for the repair: a new brick process, then its counters.
    everywhere(f"systemctl start {UPKEEP_NAME}; systemctl start {UPKEEP_NAME}")
    try:
        everywhere(f"{chattr} +i")
        # Only its first lookup would make the engine try again.
        site.inside("c", "sh", "-c", f"touch {upload}; stat {upload}", check=False)
        assert everywhere(links) == {"1"}
        yield
    finally:
        everywhere(f"{chattr} -i")
    seconds_until(lambda: everywhere(links) == {"2"}, within_s=45)
    site.inside("c", "sh", "-ec", f"echo whole >>{upload}")
    assert everywhere(f"cat {COPY}/refused") == {"whole"}
    site.inside("c", "rm", upload)
