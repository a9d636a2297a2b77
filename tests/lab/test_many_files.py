"""With many shared files, a backup and a start after a power cut look at few of them."""

import time
from collections.abc import Iterator

import pytest

from holdfast.engines.backup.restic.build import MAINTENANCE_UNIT, PROGRAM, TIMER
from holdfast.engines.files.gluster.build import BRICK_PROGRAM, SCRUB_UNIT
from holdfast.engines.files.gluster.service.scrubbing import TORN_SINCE_FILE
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.lab.shared_folders import COPY, FOLDER, SPEC

pytestmark = [pytest.mark.lab, pytest.mark.long]

COUNT = 1000
FILL = f"seq 10 | xargs -P5 -n1 sh -c 'mkdir $0; for n in $(seq {COUNT // 10}); do echo $0 $n >$0/$n; done'"
# How many requests the client has got from the kernel.
REQUESTS = "grep -h '^syscr' /proc/$(systemctl show -P MainPID holdfast-files)/io | cut -d' ' -f2"
LISTING = f"cd {FOLDER}; find 1 -type f -printf '%n %m %u ' -exec cat {{}} ';' | sort"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "folder", f"{SPEC}  backup: {{}}\n", "well") as made:
        made.holdfast("apply", "-y", timeout_s=400)
        # The first host backs up the shared folder.
        made.inside("a", "systemctl", "stop", TIMER, MAINTENANCE_UNIT)
        as_application(made, FILL)
        yield made


def as_application(site: LabCluster, script: str) -> None:
    site.inside("a", "runuser", "-u", "app", "--", "sh", "-euc", f"cd {FOLDER}; {script}", timeout_s=300)


def back_up(site: LabCluster) -> tuple[int, float]:
    """Make a backup; return how many requests the mount has got meanwhile, and the seconds."""
    before, begun = int(site.inside("a", "sh", "-c", REQUESTS)), time.monotonic()
    print(site.inside("a", PROGRAM, "run", timeout_s=300))
    return int(site.inside("a", "sh", "-c", REQUESTS)) - before, round(time.monotonic() - begun, 1)


def test_only_the_daily_backup_goes_through_the_mount(site: LabCluster, measured: Measured) -> None:
    first = back_up(site)
    site.inside("a", "sh", "-c", "touch -d '2 days ago' /var/cache/restic/*/'parent app a'")
    daily = back_up(site)
    as_application(site, "echo changed >1/1; rm 1/2; echo new >1/new")
    hourly = back_up(site)
    measured("requests to the mount and seconds: first, daily, hourly backup", f"{first}, {daily}, {hourly}")
    assert max(first[0], hourly[0]) < COUNT < daily[0]
    saved = site.inside("b", "sh", "-c", LISTING)
    as_application(site, "rm -r 1")
    site.inside("a", PROGRAM, "restore", "app", "latest", "--missing", timeout_s=300)
    assert site.inside("b", "sh", "-c", LISTING) == saved


def test_a_brick_that_has_missed_a_change_is_not_current(site: LabCluster) -> None:
    def is_current(host: str) -> bool:
        return bool(site.inside(host, "sh", "-c", f"{BRICK_PROGRAM} current && echo yes", check=False).strip())

    assert is_current("c")
    site.inside("a", "gluster", "volume", "heal", "uploads", "disable")
    site.inside("c", "systemctl", "stop", "glusterd")
    as_application(site, "echo missed >2/1")
    site.inside("c", "systemctl", "start", "glusterd")
    seconds_until(lambda: site.inside("c", "pidof", "glusterfsd", check=False))
    assert not is_current("c")
    site.inside("a", "gluster", "volume", "heal", "uploads", "enable")
    seconds_until(lambda: is_current("c"), 90)
    assert site.inside("c", "cat", f"{COPY}/2/1") == "missed\n"


def test_a_power_cut_has_only_recent_files_compared(site: LabCluster, measured: Measured) -> None:
    # The old files are younger than the scrub's margin, so it is told when the recent ones begin.
    # Another length would be noticed before the brick starts.
    site.inside("b", "sh", "-c", f"echo bad | dd of={COPY}/3/1 conv=notrunc status=none")
    time.sleep(1)
    since = site.inside("b", "date", "+%s.%N").strip()
    as_application(site, "seq 20000 >4/torn")
    drop_in = f"/etc/systemd/system/{SCRUB_UNIT}.d"
    override = f"[Service]\\nExecStartPre=sh -c 'test -s {TORN_SINCE_FILE} && echo {since} >{TORN_SINCE_FILE}'\\n"
    tear = f"printf torn | dd of={COPY}/4/torn conv=notrunc status=none"
    site.inside("b", "sh", "-ec", f'mkdir {drop_in}; printf "{override}" >{drop_in}/test.conf; {tear}; sync')
    site.lab.power_off("b")
    site.lab.power_on("b")
    seconds_until(lambda: "0 still differ" in site.inside("b", "journalctl", "--boot", "--unit", SCRUB_UNIT), 120)
    site.inside("b", "sh", "-ec", f"rm -r {drop_in}; systemctl daemon-reload")
    assert site.inside("b", "head", "-n2", f"{COPY}/4/torn") == "1\n2\n"
    assert site.inside("b", "cat", f"{COPY}/3/1") == "bad\n"
    begun = time.monotonic()
    site.inside("b", "systemctl", "start", "--wait", SCRUB_UNIT, timeout_s=300)
    measured(f"a full scrub of {COUNT} files takes (s)", time.monotonic() - begun)
    assert site.inside("b", "cat", f"{COPY}/3/1") == "3 1\n"
