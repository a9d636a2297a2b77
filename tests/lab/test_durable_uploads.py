"""Uploads are on the disks when they are acknowledged, and their copies never differ in silence."""

import subprocess
import time
from collections.abc import Iterator

import pytest

from holdfast.engines.files.gluster.build import SCRUB_UNIT
from holdfast.engines.files.gluster.service.comparison import HEAL_TIMEOUT_S
from tests.support.lab.cluster import LabCluster, describe, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.lab.shared_folders import COPY, FOLDER, SPEC, UPLOAD, failed_create

pytestmark = [pytest.mark.lab, pytest.mark.long]

SUMS = "cd $0 && find . -type f -printf '%s ' -exec sha256sum {} ';' -o -printf '%p %l\\n' | sort"
# What a disk that lies, or decays, may leave behind. A file has a second name in the copy, and a directory a link.
DAMAGE = f"""
cd {COPY}/damaged
lose_handle() {{
    id=$(getfattr -h --only-values -n trusted.gfid "$1" | od -An -tx1 | tr -d ' \\n')
    rm ../../.glusterfs/${{id:0:2}}/${{id:2:2}}/${{id:0:8}}-*
}}
lose_gfid() {{ lose_handle "$1"; setfattr -h -x trusted.gfid "$1"; }}
lose() {{ lose_handle "$1"; rm -r "$1"; }}
change() {{ printf "$2" | dd of="$1" conv=notrunc status=none; }}
"""
# As PHP does: it trusts write(), and ignores what close() says.
WRITE_ON_CUE = f"""
import os
file = os.open("{FOLDER}/cut-off", os.O_WRONLY | os.O_CREAT, 0o600)
print("open", flush=True)
input()
try:
    print("acknowledged", os.write(file, b"x" * 1000))
except OSError:
    print("refused")
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "folder", SPEC, "well") as made:
        made.holdfast("apply", "-y", timeout_s=400)
        yield made


def as_application(site: LabCluster, script: str) -> None:
    site.inside("a", "runuser", "-u", "app", "--", "sh", "-euc", f"cd {FOLDER}; {script}")


def copies(site: LabCluster, folder: str = "") -> list[str]:
    """Return what each server has on its own disk."""
    return [site.inside(host, "sh", "-c", SUMS, f"{COPY}/{folder}") for host in site.hosts]


def uploads_lost_in_a_cut(site: LabCluster, prefix: str, count: int) -> list[str]:
    """Cut the power of all servers after so many uploads; return those that are not whole afterwards."""
    argv = site.lab.shell_argv("b", ("runuser", "-u", "app", "--", "python3", "-c", UPLOAD, prefix, "10000"))
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        for line in process.stdout:
            if (acknowledged := int(line.split()[0]) + 1) == count:
                site.lab.power_off(*site.hosts)
    site.lab.power_on(*site.hosts)
    site.ready()
    whole = site.inside("c", "find", f"{FOLDER}/", "-size", "100000c", "-printf", "%f\\n").split()
    return [name for each in range(acknowledged) if (name := f"{prefix}-{each}") not in whole]


@pytest.mark.parametrize("count", [7, 40, 150])
def test_no_upload_is_lost_with_all_servers(site: LabCluster, count: int) -> None:
    assert uploads_lost_in_a_cut(site, f"of{count}", count) == []
    a, b, c = copies(site)
    assert a == b == c


def writes_behind(site: LabCluster) -> list[bool]:
    graph = "/srv/files/uploads/.meta/graphs/active/"
    return ["uploads-write-behind" in site.inside(host, "ls", graph) for host in site.hosts]


def test_apply_turns_write_behind_off_in_mounted_folders(site: LabCluster) -> None:
    site.inside("a", "gluster", "--mode=script", "volume", "set", "uploads", "performance.write-behind", "on")
    seconds_until(lambda: all(writes_behind(site)))
    site.holdfast("apply", "-y")
    seconds_until(lambda: not any(writes_behind(site)))
    site.ready()


def write_without_quorum(site: LabCluster, script: str) -> str:
    """Let a script open a file, cut the power of both other servers, and return what it prints then."""
    argv = site.lab.shell_argv("a", ("runuser", "-u", "app", "--", "python3", "-c", script))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "open\n"
        site.lab.power_off("b", "c")
        try:
            stdout, _ = process.communicate("\n", timeout=60)
        finally:
            site.lab.power_on("b", "c")
    site.ready()
    as_application(site, "rm cut-off")
    return stdout


def test_a_write_without_quorum_fails_before_the_file_is_closed(site: LabCluster) -> None:
    assert write_without_quorum(site, WRITE_ON_CUE) == "refused\n"


def test_with_write_behind_small_writes_are_fast_and_close_tells_the_truth(
    site: LabCluster, measured: Measured
) -> None:
    def write_s() -> float:
        begun = time.monotonic()
        as_application(site, "dd if=/dev/zero of=small-writes bs=8k count=2048 status=none; rm small-writes")
        return time.monotonic() - begun

    measured("16 MiB in writes of 8 kB take (s)", write_s())
    site.edit("{kind: files}", "{kind: files, write_behind: true, locking: false}")
    try:
        site.holdfast("apply", "-y")
        seconds_until(lambda: all(writes_behind(site)))
        measured("with write_behind they take (s)", write_s())
        assert uploads_lost_in_a_cut(site, "behind", 40) == []
        assert write_without_quorum(site, WRITE_ON_CUE.replace("1000))", "1000), os.close(file))")) == "refused\n"
    finally:
        site.edit(", write_behind: true, locking: false", "")
        site.holdfast("apply", "-y")


def test_copies_are_compared_and_healed_after_an_unclean_stop(site: LabCluster, measured: Measured) -> None:
    names = "empty twice short changed lost 'odd\nname' folder/lost"
    as_application(site, f"mkdir -p damaged/folder; cd damaged; seq 20000 | tee {names}; ln -s /etc/shadow link")
    whole = copies(site, "damaged")
    site.inside(
        "a", "bash", "-euc", f"{DAMAGE} truncate -s 0 empty twice; change changed x; lose folder/lost; lose folder"
    )
    site.inside("b", "bash", "-euc", f"{DAMAGE} truncate -s 0 twice; truncate -s 4096 short; sync -f .")
    site.inside("c", "bash", "-euc", f"{DAMAGE} lose lost; change odd* y")
    site.lab.power_off("b")
    site.lab.power_on("b")
    measured("the copies were equal again after (s)", site.ready())
    assert copies(site, "damaged") == whole
    assert "0 still differ" in site.inside("b", "journalctl", "--boot", "--unit", SCRUB_UNIT)


def test_entries_whose_creation_was_cut_off_can_be_used_and_deleted(site: LabCluster) -> None:
    """The engine makes an entry, then its gfid, then its handle; each copy may have come to another point."""
    names = [f"{lack}-{where}" for lack in ("handle", "gfid") for where in ("c", "abc")]
    make = "touch file-$0; mkdir folder-$0; ln -s /etc/shadow link-$0"
    as_application(site, f"mkdir -p damaged; cd damaged; echo {' '.join(names)} | xargs -n1 sh -c '{make}'")
    whole = copies(site, "damaged")
    for host in site.hosts:
        loops = (f"for each in *-{name}; do lose_{name.split('-')[0]} $each; done;" for name in names)
        mine = (loop for loop, name in zip(loops, names, strict=True) if host in name.split("-")[1])
        site.inside(host, "bash", "-euc", f"{DAMAGE} {' '.join(mine)} sync -f .")
    site.lab.power_off(*site.hosts)
    site.lab.power_on(*site.hosts)
    site.ready()
    assert copies(site, "damaged") == whole
    as_application(site, "cd damaged; for each in folder-*; do touch $each/new; done; seq 9 | tee file-* */new")
    a, b, c = copies(site, "damaged")
    assert a == b == c
    as_application(site, "rm -r damaged")


def test_what_a_failed_create_leaves_heals_by_itself(site: LabCluster) -> None:
    with failed_create(site):
        pass
    site.ready()


@pytest.mark.parametrize("stop", ["power cut", "clean stop"])
def test_an_entry_that_was_cut_off_on_one_server_and_renamed_on_the_others_is_removed(
    site: LabCluster, stop: str
) -> None:
    """The others blame that server for the directory, and the engine cannot delete an entry without a gfid.

    The interruption is imitated, by making the entries directly on the brick.
    """
    as_application(site, "mkdir -p damaged")
    site.inside("b", "bash", "-euc", f"{DAMAGE} touch file.part; mkdir folder.part; ln -s x link.part; sync -f .")
    if stop == "power cut":
        site.lab.power_off("b")
    else:
        site.inside("b", "systemctl", "stop", "glusterd")
    make = "seq 9 >file.part; mkdir folder.part; ln -s x link.part"
    as_application(site, f"cd damaged; {make}; for each in file folder link; do mv $each.part $each; done")
    if stop == "power cut":
        site.lab.power_on("b")
    else:
        site.inside("b", "systemctl", "start", "glusterd")
    site.ready()
    a, b, c = copies(site, "damaged")
    assert a == b == c
    assert ".part" not in b
    as_application(site, "rm -r damaged")


def test_glusterd_starts_after_a_stop_in_the_middle_of_its_start(site: LabCluster) -> None:
    forked = "until [ $(pidof glusterd | wc -w) = 2 ]; do :; done"
    script = f"systemctl stop glusterd; systemctl start --no-block glusterd; {forked}; systemctl stop glusterd"
    site.inside("a", "sh", "-ec", script)
    assert site.inside("a", "pidof", "glusterd"), "such a stop leaves the daemon behind"
    site.inside("a", "systemctl", "start", "glusterd")
    site.ready()


def test_a_scrub_gives_no_file_up_while_its_own_copy_restarts(site: LabCluster) -> None:
    """As in a patch that goes on after a power cut."""
    as_application(site, "mkdir -p damaged; seq 20000 >damaged/late")
    whole = copies(site, "damaged")
    healer = "until pgrep -f '[b]ackground-self-heal-count'; do sleep 0.1; done; sleep 0.7"
    restart = "systemctl stop glusterd; sleep 20; systemctl start glusterd"
    ended = f"while systemctl is-active -q {SCRUB_UNIT}; do sleep 1; done"
    script = f"{DAMAGE} truncate -s 0 late; systemctl start {SCRUB_UNIT}; {healer}; {restart}; {ended}"
    site.inside("a", "bash", "-euc", script, timeout_s=HEAL_TIMEOUT_S + 60)
    assert "healed: 'app/damaged/late'" in site.inside("a", "journalctl", "--unit", SCRUB_UNIT)
    site.ready()
    assert copies(site, "damaged") == whole
    as_application(site, "rm -r damaged")


def test_status_names_a_file_of_which_no_copy_is_known_to_be_right(site: LabCluster) -> None:
    as_application(site, "mkdir -p damaged; seq 20000 >damaged/hopeless")
    for host in ("b", "c"):
        site.inside(host, "bash", "-euc", f"{DAMAGE} change hopeless {host}")
    before = copies(site, "damaged")
    site.inside("a", "systemctl", "start", "--wait", SCRUB_UNIT, timeout_s=HEAL_TIMEOUT_S + 60)
    assert "damaged/hopeless" in describe(site.status())
    assert copies(site, "damaged") == before, "nothing is overwritten on a guess"
    as_application(site, "rm damaged/hopeless")
    site.inside("a", "systemctl", "start", "--wait", SCRUB_UNIT)
    site.ready()


def test_without_synchronous_writes_uploads_are_lost(site: LabCluster, measured: Measured) -> None:
    """The negative control, and the price."""

    def upload_ms(prefix: str) -> float:
        begun = time.monotonic()
        site.inside("b", "runuser", "-u", "app", "--", "python3", "-c", UPLOAD, prefix, "100")
        return (time.monotonic() - begun) * 10

    measured("an upload of 100 kB takes (ms)", upload_ms("synchronous"))
    for host in site.hosts:
        site.inside(host, "sh", "-c", f"systemctl stop lab-writeback.timer; chattr -S {COPY} {COPY}/..")
    measured("without synchronous writes it takes (ms)", upload_ms("cached"))
    assert "not written synchronously" in site.holdfast("status", expect=None).stdout
    assert uploads_lost_in_a_cut(site, "unsafe", 40)
    site.holdfast("apply", "-y")
    assert uploads_lost_in_a_cut(site, "safe", 40) == []
