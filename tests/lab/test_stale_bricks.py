"""A brick that has gone back in time, or was damaged, never outranks the others."""

from collections.abc import Iterator
from functools import partial

import pytest

from holdfast.engines.files.gluster.build import PROGRAM, SCRUB_UNIT, SERVER_UNIT
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.shared_folders import COPY, FOLDER, SPEC

pytestmark = [pytest.mark.lab, pytest.mark.long]

QUARANTINE = "/var/lib/files/uploads.damaged"
LISTING = "cd $0 && { find . -printf '%p %y %m %l\\n'; grep -r ''; } 2>&1 | sort"
BEFORE = """
mkdir -p kept removed/deep moved private retyped
for name in shorter equal disguised longer emptied deleted renamed replaced mode left right untouched \\
    kept/deleted removed/deep/file removed/rescued moved/file; do echo "old $PWD/$name" >$name; done
ln -s shorter link; ln -s equal renamed-link; touch -d 2020-01-01 disguised
"""
AFTER = """
echo new >shorter; echo more >>longer; : >emptied
printf new 1<>equal; printf new 1<>disguised; touch -d 2020-01-01 disguised
echo new >draft; mv draft replaced; mv left draft; mv right left; mv draft right
mkdir added; echo new >added/file; mv renamed renamed-link moved removed/rescued added/
chmod 600 mode added/renamed added/rescued; chmod 700 private; echo new >added/moved/file
rm -r deleted kept/deleted removed retyped; echo new >retyped; ln -sfn longer link
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    spec = SPEC.replace("name: folder", "name: stale").replace("10.86.2.", "10.141.0.")
    with own_cluster(tmp_path_factory, "stale", spec, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield cluster


def change(site: LabCluster, folder: str, script: str) -> str:
    """Run a script in a shared folder through c's mount, and return the folder's listing."""
    site.inside("c", "sh", "-euc", f"mkdir -p {FOLDER}/{folder}; cd {FOLDER}/{folder}; {script}")
    return listing(site, "c", f"{COPY}/{folder}")


def listing(site: LabCluster, host: str, path: str) -> str:
    return site.inside(host, "sh", "-c", LISTING, path, check=False)


def quarantined(site: LabCluster, host: str) -> list[str]:
    return site.inside(host, "grep", "-rh", "", QUARANTINE, check=False).splitlines()


def assert_served(site: LabCluster, folder: str, expected: str) -> None:
    """Compare the first answer of each host's mount, and the later ones."""
    seconds_until(lambda: site.inside("a", "pidof", "glusterfsd", check=False))
    for host in site.hosts * 3:
        seconds_until(lambda: site.inside(host, "ls", f"{FOLDER}/", check=False))  # noqa: B023
        assert not site.inside(host, "cat", f"{FOLDER}/{folder}/deleted", check=False), host
        assert listing(site, host, f"{FOLDER}/{folder}") == expected, host


def assert_healed(site: LabCluster, folder: str, expected: str) -> None:
    site.ready()
    for host in site.hosts:
        assert listing(site, host, f"{COPY}/{folder}") == expected, host


def test_a_server_that_is_reverted_after_a_clean_stop_serves_nothing_stale(site: LabCluster) -> None:
    """No scrub follows a clean stop. Uploads go on while the server is away, so the engine has marks of its own."""
    change(site, "clean", BEFORE)
    site.inside("a", "systemctl", "stop", SERVER_UNIT)
    site.lab.snapshot("a")
    site.lab.power_on("a")
    site.ready()
    assert_healed(site, "clean", change(site, "clean", AFTER))
    site.lab.revert("a")
    expected = change(site, "clean", "echo new >kept/meanwhile; echo more >>mode; chmod 640 equal")
    site.lab.power_on("a")
    assert_served(site, "clean", expected)
    assert_healed(site, "clean", expected)
    kept = {line.removeprefix(f"old {FOLDER}/clean/") for line in quarantined(site, "a")}
    assert {"shorter", "disguised", "deleted", "replaced", "removed/deep/file"} <= kept
    assert "untouched" not in kept


def test_a_reverted_server_waits_for_another_one_and_gives_way_to_it(site: LabCluster) -> None:
    """The snapshot also says that b lacks all these files, which is no longer true."""
    site.inside("b", "systemctl", "stop", SERVER_UNIT)
    change(site, "cut", BEFORE)
    site.lab.snapshot("a")
    site.inside("b", "systemctl", "start", SERVER_UNIT)
    site.lab.power_on("a")
    site.ready()
    expected = change(site, "cut", AFTER)
    site.lab.power_off(*site.hosts)
    site.lab.revert("a")
    site.lab.power_on("a")
    seconds_until(lambda: "held_back" in site.inside("a", PROGRAM, "status"))
    assert not site.inside("a", "pidof", "glusterfsd", check=False)
    site.lab.power_on("c")
    for host in "ac":
        # Files that only c has give errors until b is back.
        read = partial(site.inside, host, "sh", "-c", f"cd {FOLDER}/cut && grep -r '' . deleted", check=False)
        seconds_until(read, 120)
        served = {line.removeprefix("./") for line in read().splitlines()}
        assert {"shorter:new"} <= served <= set(expected.splitlines()), host
    site.lab.power_on("b")
    assert_healed(site, "cut", expected)


def test_an_ordinary_restart_replaces_nothing(site: LabCluster) -> None:
    change(site, "restart", BEFORE)
    site.inside("b", "systemctl", "stop", SERVER_UNIT)
    expected = change(site, "restart", "echo new >added; echo new >shorter; rm deleted")
    site.inside("b", "systemctl", "start", SERVER_UNIT)
    assert_healed(site, "restart", expected)
    journal = site.inside("b", "journalctl", "--boot", "--unit", SERVER_UNIT)
    assert journal.rpartition("the brick was compared with ")[2].startswith("a and c: 0 entries")


def test_a_scrub_sides_with_the_two_bricks_that_agree(site: LabCluster) -> None:
    expected = change(site, "scrub", BEFORE)
    damage = {
        "a": "rm kept/deleted left; echo junk-a >>longer; mkdir extra-a; echo extra-a >extra-a/file; chmod 777 mode",
        "b": "rm right; echo junk-b >>shorter; mkdir extra-b; echo extra-b >extra-b/file; chmod 777 private",
        "c": "printf rot 1<>equal; rm -r removed",
    }
    for host, script in damage.items():
        site.inside(host, "sh", "-euc", f"cd {COPY}/scrub; {script}")
    site.inside("a", "systemctl", "start", "--wait", SCRUB_UNIT)
    assert_healed(site, "scrub", expected)
    assert {"junk-a", "junk-b", "extra-a", "extra-b", f"rot {FOLDER}/scrub/equal"} <= set(quarantined(site, "a"))


def test_one_command_rebuilds_a_brick(site: LabCluster) -> None:
    change(site, "rebuild", BEFORE)
    expected = listing(site, "c", COPY)
    site.inside("a", "sh", "-euc", f"cd {COPY}/rebuild; echo ruined >>longer; rm left")
    site.holdfast("host", "replace", "a", "--layer", "uploads", "-y")
    assert listing(site, "a", COPY) == expected
    assert "ruined" in quarantined(site, "a")
    site.inside("a", "systemctl", "restart", SERVER_UNIT)
    assert_healed(site, "", expected)
