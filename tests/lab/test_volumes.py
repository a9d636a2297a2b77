"""Volumes of containers on three machines. Two images of BusyBox imitate those of WordPress and Node-RED."""

import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.support.lab.cluster import KEPT_LAB, LabCluster, a_shop, lab_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.hosting import as_user
from tests.support.lab.images import EXEC_WITH_VARIABLES

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = """\
name: volumes
hosts: {a: 10.171.0.11, b: 10.171.0.12, c: 10.171.0.13}
layers:
  app: {source: plain, command: busybox httpd -f -p 8000, packages: [busybox-static],
        domains: [plain.test], files: [up]}
  blog: {kind: app, source: blog, image: Containerfile, port: 3000, domains: [blog.test], secrets: [SALT],
         volumes: {/var/www/html: local, /var/www/html/cache: temporary}, settings: {/var/www/html/.salt: salt.ini}}
  uploads: {kind: files}
  backup: {}
"""
FLOWS = """\
  flows: {kind: app, source: flows, image: Containerfile, port: 3001, domains: [flows.test],
          volumes: {/data: shared, /data/own: local, /absent: shared}}
"""
BASE = 'FROM scratch\nCOPY busybox /bin/\nRUN ["/bin/busybox", "--install", "-s", "/bin"]\n'
SOURCES = {
    "plain/healthz": "ok",
    "salt.ini": "salt=@@SALT@@\n",
    "blog/entrypoint": """set -e
cd /var/www/html
chown 33:33 .
[ -e healthz ] || tar -cf - -C /usr/src . | tar -xf -
mkdir -p -m 700 keys && touch keys/host && chmod 1777 .
exec httpd -f -p 3000 -u 33:33
""",
    "blog/Containerfile": f"""{BASE}COPY entrypoint /
RUN mkdir -p /usr/src /var/www/html/cache && echo ok > /usr/src/healthz && chown -R 33:33 /usr/src /var/www/html
VOLUME /var/www/html
ENTRYPOINT ["sh", "/entrypoint"]
""",
    "flows/Containerfile": f"""{BASE}RUN mkdir -p /data/own && cd /data && echo ok > healthz \\
    && echo seed > own/seed && printf '#!/bin/sh\\necho ran' > hook \\
    && chmod 750 . hook && chown -R 1000:1000 .
USER 1000:1000
VOLUME /data
CMD ["httpd", "-f", "-p", "3001", "-h", "/data"]
""",
}
HTML = "/var/www/html"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    folder = Path(KEPT_LAB, "volumes") if KEPT_LAB else tmp_path_factory.mktemp("volumes")
    for name, text in SOURCES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    with nullcontext(a_shop(folder, SPEC)) if KEPT_LAB else lab_cluster(folder, SPEC) as made:
        made.make_machines()
        busybox = subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox")))
        for image in ("blog", "flows"):
            (made.folder / image / "busybox").write_bytes(busybox)
            (made.folder / image / "busybox").chmod(0o755)
        made.holdfast("apply", "-y", timeout_s=600)
        yield made


def run_in(cluster: LabCluster, host: str, layer: str, script: str, user: str = "0", check: bool = True) -> str:
    argv = (*EXEC_WITH_VARIABLES, f"app-{layer}", f"--user={user}", f"app-{layer}", "sh", "-ec", script)
    return cluster.inside(host, *argv, check=check).strip()


def printed_commands(output: str) -> list[str]:
    return [line.strip() for line in output.splitlines() if line.strip().startswith(("install -d", "mkdir -p"))]


def test_a_local_volume_becomes_shared_only_with_its_files(cluster: LabCluster) -> None:
    cluster.inside("a", *as_user("app"), "tee", "/var/lib/app/up/older", stdin="kept")
    run_in(cluster, "a", "blog", f"echo first > {HTML}/post; touch {HTML}/cache/page", "33:33")
    cluster.edit("html: local", "html: shared")
    cluster.edit("  backup:", f"{FLOWS}  backup:")
    assert cluster.accept_empty_start("blog")
    refusal = cluster.holdfast("apply", "-y", expect=1, timeout_s=600).stderr
    set_aside, reuse = printed_commands(refusal)[:2]
    assert run_in(cluster, "a", "blog", f"cat {HTML}/post") == "first"
    for host in cluster.hosts:
        cluster.inside(host, "sh", "-c", f"systemctl stop app-blog && {set_aside}")
    cluster.inside("a", "sh", "-c", reuse)
    cluster.holdfast("apply", "-y", timeout_s=600)
    assert run_in(cluster, "b", "blog", f"cat {HTML}/post; stat -c %u {HTML}/post").split() == ["first", "33"]
    assert run_in(cluster, "a", "blog", f"ls {HTML}/cache") == ""
    assert cluster.inside("c", *as_user("app"), "cat", "/var/lib/app/up/older") == "kept"


def test_root_in_a_container_gives_files_away_and_others_stay_out(cluster: LabCluster) -> None:
    run_in(
        cluster, "a", "blog", f"cd {HTML}; mkdir -m 700 new; chown 33:33 new; tar -cf - -C /usr/src . | tar -xC new"
    )
    assert run_in(cluster, "b", "blog", f"stat -c %u:%g {HTML}/new/healthz {HTML}/keys").split() == ["33:33", "0:0"]
    assert run_in(cluster, "b", "blog", f"ls {HTML}/keys || echo refused", "33:33") == "refused"
    script = "cat /srv/files/uploads/blog*/files/post /etc/holdfast/app-blog-settings/var+www+html+.salt; echo end"
    assert cluster.inside("b", *as_user("app"), "sh", "-c", script).strip() == "end"


def test_new_volumes_have_the_files_and_owners_of_the_image(cluster: LabCluster) -> None:
    for host in cluster.hosts:
        script = (
            "stat -c %u:%g:%a /data /data/hook /absent; cat /data/own/seed; /data/hook; touch /absent/x /data/own/x"
        )
        expected = ["1000:1000:750", "1000:1000:750", "1000:1000:755", "seed", "ran"]
        assert run_in(cluster, host, "flows", script, "1000:1000").split() == expected


def test_settings_are_filled_in_and_read_only(cluster: LabCluster) -> None:
    assert run_in(cluster, "c", "blog", f'[ "$(cat {HTML}/.salt)" = "salt=$SALT" ] && echo same', "33:33") == "same"
    assert run_in(cluster, "c", "blog", f"(echo > {HTML}/.salt) || echo refused") == "refused"


def test_a_container_gets_its_mounts_back(cluster: LabCluster) -> None:
    def sees_both_volumes() -> bool:
        return run_in(cluster, "b", "flows", "cat /data/healthz /data/own/seed", check=False).split() == [
            "ok",
            "seed",
        ]

    cluster.inside("b", "systemctl", "kill", "--signal=KILL", "holdfast-files")
    seconds_until(sees_both_volumes, 90)
    cluster.inside("a", "rmdir", "/srv/files/uploads/flows++data/files/own")
    seconds_until(
        lambda: (
            sees_both_volumes()
            and "has lost its mount" in cluster.inside("b", "journalctl", "-u", "app-flows", "-n", "40")
        ),
        60,
    )
    cluster.holdfast("app", "restart", "--app", "flows", "-y")


def test_sqlite_is_reported(cluster: LabCluster) -> None:
    run_in(cluster, "a", "flows", "printf 'SQLite format 3\\0' > /data/store; truncate -s 4096 /data/store")
    cluster.inside("a", "systemctl", "start", "app-flows-sqlite")
    run_in(cluster, "a", "flows", "printf '%4096s' more >> /data/store")
    cluster.inside("a", "systemctl", "start", "app-flows-sqlite")
    try:
        assert "will damage SQLite (/data/store)" in str(cluster.status())
    finally:
        run_in(cluster, "a", "flows", "rm /data/store")
        for host in cluster.hosts:
            cluster.inside(host, "systemctl", "start", "app-flows-sqlite")


def test_a_restore_keeps_owners(cluster: LabCluster) -> None:
    listing = f"cd {HTML}; stat -c '%n %u:%g %a' . post keys keys/host new/healthz; cat post"
    expected = run_in(cluster, "b", "blog", listing)
    cluster.holdfast("backup", "run", "-y")
    run_in(cluster, "b", "blog", f"cd {HTML}; rm -r keys new; echo second > post")
    # A container that went on running would add to the restored file.
    run_in(
        cluster, "b", "blog", f"while :; do echo later >> {HTML}/post; sleep 0.1; done </dev/null >/dev/null 2>&1 &"
    )
    cluster.holdfast("restore", "--layer", "blog", "--latest", "-y")
    assert run_in(cluster, "b", "blog", listing) == expected

    # As on new servers.
    for host in cluster.hosts:
        cluster.inside(host, "systemctl", "stop", "app-blog")
    cluster.inside("a", "sh", "-c", "rm -r /srv/files/uploads/blog*/files /var/lib/restic/known/blog")
    cluster.holdfast("apply", "-y")
    assert run_in(cluster, "b", "blog", listing) == expected


def test_an_export_is_imported_again(cluster: LabCluster, tmp_path: Path) -> None:
    cluster.holdfast("app", "export", str(tmp_path / "out"), "--app", "flows")
    with tarfile.open(archive := tmp_path / "out/files.tar.gz") as members:
        assert members.getmember("data/own/./seed").uid == 1000
    run_in(cluster, "b", "flows", "rm /data/hook /data/own/seed")
    cluster.holdfast("app", "import", "--app", "flows", "--files", str(archive), "--replace", "-y", timeout_s=400)
    script = "/data/hook; stat -c %u /data/hook /data/own/seed"
    assert run_in(cluster, "b", "flows", script, "1000:1000").split() == ["ran", "1000", "1000"]


def test_a_container_of_version_1_0_is_not_restarted_before_its_files_are_saved(cluster: LabCluster) -> None:
    unit = "/etc/systemd/system/app-flows.service"
    start_as_before = f"""cp {unit} /root/unit; sed -i 's|"--volume=[^"]*files:[^"]*"||g' {unit}
systemctl daemon-reload; systemctl restart app-flows; cp /root/unit {unit}; systemctl daemon-reload"""
    cluster.inside("a", "sh", "-ec", start_as_before)
    seconds_until(
        lambda: (
            run_in(cluster, "a", "flows", "rm -rf /data/own; echo precious | tee /data/old", check=False)
            == "precious"
        )
    )
    for command in printed_commands(cluster.holdfast("app", "restart", "--app", "flows", "-y", expect=1).stderr)[:2]:
        cluster.inside("a", "sh", "-c", command)
    cluster.inside("a", "/usr/local/lib/holdfast/app-flows-volumes", "check", "/opt/holdfast/app-flows/current")
    assert run_in(cluster, "b", "flows", "cat /data/old", "1000:1000") == "precious"
