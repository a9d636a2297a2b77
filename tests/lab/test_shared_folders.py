"""A folder that all hosts share: an upload is there through every host, also when the one that took it dies."""

import json
import subprocess

import pytest

from holdfast.engines.files.gluster.build import MOUNT_UNIT, PROGRAM, SERVER_UNIT, VOLUMES
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.host_changes import apply, name_hosts, start_machines
from tests.support.lab.measurements import Measured
from tests.support.lab.shared_folders import COPY, FOLDER, SPEC, UPLOAD, WAIT_S

pytestmark = [pytest.mark.lab, pytest.mark.long]

UPLOADS = 1000


def upload(cluster: LabCluster, host: str, dies: str) -> tuple[int, float]:
    """Upload files through a host, and cut the power of one meanwhile.

    Returns how many were acknowledged, and how long (s) the slowest took.
    """
    argv = cluster.lab.shell_argv(host, ("runuser", "-u", "app", "--", "python3", "-c", UPLOAD, host, str(UPLOADS)))
    acknowledged, longest_s = 0, 0.0
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        for line in process.stdout:
            number, slowest_s = line.split()
            acknowledged, longest_s = int(number) + 1, float(slowest_s)
            if acknowledged == UPLOADS // 5:
                cluster.power("off", dies)
    return acknowledged, longest_s


def test_no_upload_is_lost_when_a_server_dies(cluster: LabCluster, measured: Measured) -> None:
    def found(host: str, folder: str = FOLDER) -> set[str]:
        return set(cluster.inside(host, "sh", "-c", f"cd {folder} && sha256sum *").splitlines())

    cluster.edit("  app: {", "  uploads: {kind: files}\n  app: {files: [uploads], ")
    cluster.holdfast("apply", "-y", timeout_s=400)
    own, _ = upload(cluster, "b", dies="b")
    for host in ("a", "c"):
        names = {line.split()[1] for line in found(host)}
        assert {f"b-{number}" for number in range(own)} <= names, "what a dead server had acknowledged is there"
    cluster.power("on", "b")
    measured("a server that was away had all files again after (s)", cluster.ready())
    every, longest_s = upload(cluster, "a", dies="c")
    assert every == UPLOADS
    measured("the longest wait of an upload while a server died (s)", longest_s)
    assert longest_s < WAIT_S
    cluster.power("on", "c")
    cluster.ready()
    assert len(found("a")) >= own + every
    assert found("a") == found("b") == found("c")
    cluster.replace("b")
    cluster.ready()
    assert found("b", COPY) == found("a"), "an empty server in the place of one has all files on its own disk"
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")


def test_a_cancelled_change_of_hosts_leaves_no_file_empty_on_the_next_one(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """The copy on e gets the number that the one on d had, and the files that d has missed still name it."""
    with own_cluster(tmp_path_factory, "folder", SPEC, "well") as site:
        site.holdfast("apply", "-y", timeout_s=400)
        name_hosts(site, b=12, c=13, d=14)
        start_machines(site)
        with site.running("apply", "-y") as change:
            while "hostname=d" not in site.inside("b", "sh", "-c", f"cat {VOLUMES}/uploads/bricks/*", check=False):
                assert change.poll() is None, change.communicate()[1]
        site.power("off", "d")
        site.inside("b", "runuser", "-u", "app", "--", "python3", "-c", UPLOAD, "b", "20")
        name_hosts(site, a=11, b=12, c=13)
        apply(site, "--without", "d")
        name_hosts(site, b=12, c=13, e=15)
        start_machines(site)
        apply(site)
        assert site.inside("e", "find", COPY, "-type", "f", "-printf", "%s\\n").split() == ["100000"] * 20


def test_every_client_learns_who_replaces_a_dead_server(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Each end of a connection took a client to the next server on its list, and from the last one to none."""
    spec = SPEC.replace("13}", "13, d: 10.86.2.14, e: 10.86.2.15}").replace("files}", "files, hosts: [a, b, c]}")
    with own_cluster(tmp_path_factory, "folder", spec, "well") as site:
        site.holdfast("apply", "-y", timeout_s=400)
        clients = {host: site.inside(host, "systemctl", "show", "-p", "MainPID", MOUNT_UNIT) for host in "abde"}
        for host in "abc":
            site.inside(host, "systemctl", "reload", SERVER_UNIT)
        site.power("off", "c")
        name_hosts(site, a=11, b=12, d=14, e=15)
        site.file.write_text(site.file.read_text().replace("[a, b, c]", "[a, b, d]"))
        apply(site, "--without", "c")
        for host, client in clients.items():
            assert json.loads(site.inside(host, PROGRAM, "status"))["copies"] == dict.fromkeys("abd", True), host
            assert site.inside(host, "systemctl", "show", "-p", "MainPID", MOUNT_UNIT) == client


def test_apply_restarts_a_client_that_hangs(tmp_path_factory: pytest.TempPathFactory) -> None:
    """The first apply can leave one: it has read the volume in the moment before that was told to use TLS."""
    with own_cluster(tmp_path_factory, "folder", SPEC, "well") as site:
        site.holdfast("apply", "-y", timeout_s=400)
        site.inside("b", "runuser", "-u", "app", "--", "python3", "-c", UPLOAD, "b", "1")
        site.inside("a", "sh", "-c", f"systemctl kill --signal STOP {MOUNT_UNIT}; sleep 2")
        assert "a: step mount the shared folder" in site.holdfast("apply", "-y", timeout_s=400).stderr
        assert site.inside("a", "ls", f"{FOLDER}/") == "b-0\n"


def test_crashes_of_the_engine_cost_no_copy(tmp_path_factory: pytest.TempPathFactory, measured: Measured) -> None:
    """Its managing daemon once crashed while a host left, and took the process that serves the files along."""

    def crash_on(verb: str, deleted: str = "") -> None:
        hook = f"/var/lib/glusterd/hooks/1/{verb}/pre/S10crash"
        # The daemon cannot write to its hooks, so another file makes this one fire only once.
        armed = f"/var/lib/glusterd/crash-on-{verb}"
        script = f"#!/bin/sh\nrm {armed} || exit 0\nrm -f {deleted}; pkill -SEGV -x glusterd\n"
        site.inside("c", "touch", armed)
        site.inside("c", "install", "/dev/stdin", hook, stdin=script)

    spec = SPEC.replace("13}", "13, d: 10.86.2.14}").replace("files}", "files, hosts: [a, b, c]}")
    with own_cluster(tmp_path_factory, "folder", spec, "well") as site:
        site.holdfast("apply", "-y", timeout_s=400)
        site.inside("b", "runuser", "-u", "app", "--", "python3", "-c", UPLOAD, "b", "20")
        serving = site.inside("c", "pidof", "glusterfsd")
        site.inside("c", "sh", "-c", "pkill -SEGV -x glusterd; sleep 6")
        assert site.inside("c", "pidof", "glusterfsd") == serving
        site.inside("c", "sh", "-c", "pkill -SEGV -x glusterfsd; sleep 1")
        measured("a copy whose process had crashed was served again after (s)", site.ready(within_s=120.0))

        site.edit("[a, b, c]", "[b, c, d]")
        crash_on("add-brick")
        assert "Commit failed on c" in site.holdfast("apply", "-y", expect=1, timeout_s=400).stderr
        assert "restart glusterd` on a, b, d" in site.holdfast("apply", "-y", expect=1, timeout_s=400).stderr
        for host in "abd":
            site.inside(host, "sh", "-c", f"systemctl restart {SERVER_UNIT}; sleep 10")
        # The worst moment: it has deleted its note of the copy, and still has that on its list.
        crash_on("remove-brick", deleted=f"{VOLUMES}/uploads/bricks/a:*")
        apply(site)
        assert site.inside("c", "find", "/var/lib/glusterd", "-name", "crash-on-*") == ""
        for host in "bcd":
            assert json.loads(site.inside(host, PROGRAM, "status"))["copies"] == dict.fromkeys("bcd", True), host
            assert site.inside(host, "find", COPY, "-type", "f", "-printf", "%s\\n").split() == ["100000"] * 20
