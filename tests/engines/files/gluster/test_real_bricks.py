"""Bulk work bypasses the mount of real GlusterFS, while an application writes and deletes files.

There is no systemd and no SSH: the tests start the programs themselves.
"""

import ast
import hashlib
import os
import subprocess
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from holdfast.config.options.folders import application_uid
from holdfast.core.contract.hooks.site_state import FOLDER_CLOSED_MODE
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import make_design
from holdfast.engines.files.gluster.build import BRICK_PROGRAM, PROGRAM
from holdfast.engines.files.gluster.service.handles import gfid_of
from holdfast.engines.files.gluster.service.healing import HEAL_INDEX
from holdfast.engines.files.rsync.build import FOLDER as MIRROR_FOLDER
from holdfast.engines.files.rsync.build import PORT as MIRROR_PORT
from holdfast.engines.files.rsync.build import SERVER as MIRROR_SERVER
from holdfast.engines.files.rsync.service.copying import GROUP, INCOMING, SPOOL
from holdfast.features.app_export import steps as export_steps
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.host.packing import SLOW_READ_NOTICE
from holdfast.host.waiting import wait_until
from holdfast.ssh.local import LocalWire
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_spec
from tests.support.gluster_rig import BRICK, MOUNT, WAIT_S, Server, running_servers

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

LAYERS = "layers: {edge: {}, app: {source: shop, command: shop, files: [uploads]}, uploads: {kind: files}}"
ONE_SITE = f"name: shop\nhosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}}\n{LAYERS}"
TWO_SITES = f"""\
name: shop
sites: {{north: {{}}, south: {{standby: true}}}}
hosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3, z: {{address: 10.6.0.1, site: south}}}}
{LAYERS}"""
FOLDER, AS_APP = f"{MOUNT}/app", "setpriv --reuid=app --regid=app --clear-groups"
FILL = """mkdir -p old/{1,2,3}; for file in old/{1,2,3}/{1..20} old/$'odd\\n\\xff'; do
    head -c 3000 /dev/urandom > "$file"
done; ln -s /etc/shadow old/link"""
# Each file has its name as its contents.
WRITE_AND_DELETE = """mkdir -p busy; cd busy; for ((n = 0; ; n++)); do
    echo $n > .new; mv .new $n; rm -f ./$((n - 5))
    if read -t 0.05 || [ $? -lt 128 ]; then exit 0; fi
done"""
Servers = dict[str, Server]


@pytest.fixture(scope="module")
def all_servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    design = make_design(build_spec(TWO_SITES))
    with running_servers(tmp_path_factory.mktemp("rig"), design) as servers:
        uid = application_uid(design.spec.layers["app"])
        for server in servers.values():
            server.shell(f"useradd --uid {uid} app; install -d -o app /var/lib/app")
            server.run("ln", "-s", FOLDER, "/var/lib/app/uploads")
        yield servers


@pytest.fixture
def servers(all_servers: Servers) -> Servers:
    """The first site has the files of `FILL`, on all its bricks."""
    wait_until_current(all_servers["a"])
    as_application(all_servers["b"], f"find . -mindepth 1 -delete; {FILL}")
    return all_servers


def as_application(server: Server, script: str) -> None:
    server.run(*AS_APP.split(), "bash", "-euc", f"cd {FOLDER}; {script}")


def wait_until_current(server: Server) -> None:
    """Wait until no heal has been at work for some seconds."""
    argv = (BRICK_PROGRAM, "current", "sleep", "2")
    wait_until("the heal", lambda: not server.run(*argv, check=False).returncode, WAIT_S, 1)


def checksums(server: Server, folder: str) -> dict[str, str]:
    """Return the checksum of each file below a folder, and the target of each link."""
    root = Path(f"{server.root}{folder}")
    return {
        str(path.relative_to(root)): str(path.readlink()) if path.is_symlink() else checksum(path.read_bytes())
        for path in root.rglob("*")
        if path.is_symlink() or path.is_file()
    }


def checksum(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def assert_right(copied: dict[str, str], expected: dict[str, str]) -> None:
    """A copy has the expected files, and beside them only whole files of `WRITE_AND_DELETE`."""
    numbers = (name.removeprefix("busy/") for name in copied if name.startswith("busy/") and name != "busy/.new")
    busy = {f"busy/{number}": checksum(f"{number}\n".encode()) for number in numbers}
    assert {name: text for name, text in copied.items() if name != "busy/.new"} == expected | busy


@contextmanager
def busy_application(server: Server) -> Iterator[None]:
    argv = server.argv(*AS_APP.split(), "bash", "-euc", f"cd {FOLDER}; {WRITE_AND_DELETE}")
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as process:
        yield
    assert process.returncode == 0


@contextmanager
def outdated_brick(servers: Servers, missed: str = "echo missed > old/1/1; rm old/1/2") -> Iterator[None]:
    """Have the brick of a in service, although it has missed the changes of a script."""
    servers["b"].shell("gluster volume heal uploads disable")
    try:
        servers["a"].stop_brick()
        as_application(servers["b"], missed)
        servers["a"].start_glusterd()
        wait_until("the brick", lambda: servers["a"].shell("pidof glusterfsd || true"), WAIT_S)
        yield
    finally:
        resume_healing(servers)


def resume_healing(servers: Servers) -> None:
    enable = ("gluster", "volume", "heal", "uploads", "enable")
    wait_until("self-heal", lambda: not servers["b"].run(*enable, check=False).returncode, WAIT_S, 1)
    wait_until_current(servers["a"])


def test_a_read_does_not_count_if_the_brick_was_healed_meanwhile(servers: Servers) -> None:
    argv = servers["a"].argv(BRICK_PROGRAM, "current", "sh", "-c", "echo reading; cat")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as reader:
        assert reader.stdout.readline() == b"reading\n"
        with outdated_brick(servers):
            pass
        assert b"may have missed a change" in reader.communicate()[1]
    assert reader.returncode == 1


def test_a_single_brick_is_read_and_a_failed_command_is_reported(servers: Servers) -> None:
    assert servers["z"].run(BRICK_PROGRAM, "current", "echo", "read").stdout == "read\n"
    assert servers["z"].run(BRICK_PROGRAM, "current", "false", check=False).returncode == 1


def export(server: Server, archive: Path) -> dict[str, str]:
    wire = SimpleNamespace(pipe=lambda argv, stdin: LocalWire().pipe(server.argv(*argv), stdin))
    cluster = SimpleNamespace(require_fleet=lambda: nullcontext(SimpleNamespace(wires={server.host: wire})))
    folder = replace(
        find_upload_folders(server.design, "app", "uploads")[0],
        wrap_command=lambda argv: (*AS_APP.split(), "env", "STATE_DIRECTORY=/var/lib/app", *argv),
    )
    export_steps._download_files(cluster, {server.host: [folder]}, archive)
    with tarfile.open(archive) as tar:
        return {
            member.name.removeprefix("uploads/./"): member.linkname or checksum(tar.extractfile(member).read())
            for member in tar
            if not member.isdir()
        }


def test_an_export_reads_the_brick_unless_it_is_outdated(servers: Servers, tmp_path: Path, capsys) -> None:
    expected = checksums(servers["b"], FOLDER)
    with busy_application(servers["b"]):
        assert_right(export(servers["a"], tmp_path / "files.tar.gz"), expected)
    assert SLOW_READ_NOTICE not in capsys.readouterr().err
    with outdated_brick(servers):
        expected = checksums(servers["b"], f"{BRICK}/app")
        assert checksums(servers["a"], f"{BRICK}/app") != expected
        assert export(servers["a"], tmp_path / "files.tar.gz") == expected
    assert SLOW_READ_NOTICE in capsys.readouterr().err


def test_staging_reads_the_brick_unless_it_is_outdated(servers: Servers) -> None:
    server, copy = servers["a"], "/var/lib/app-staging_app/uploads"
    design = make_design(replace(build_spec(ONE_SITE), stagings={"app": Staging("staging.example.org", "a")}))
    parts = design.parts[Member("staging", "a")]
    (settings,) = (part for part in parts if isinstance(part, File) and part.path.endswith("staging.json"))
    server.write(settings.path, settings.content)
    server.shell("useradd app-staging_app; install -d -o app-staging_app /var/lib/app-staging_app")
    fill = f"""from holdfast.features.staging.engine.service.tool import *
copy_uploads(records.read(StagingSettings, Path({settings.path!r})))"""
    expected = checksums(servers["b"], FOLDER)
    with busy_application(servers["b"]):
        assert SLOW_READ_NOTICE not in server.python(fill)
    assert_right(checksums(server, copy), expected)
    with outdated_brick(servers):
        assert SLOW_READ_NOTICE in server.python(fill)
        assert checksums(server, copy) == checksums(servers["b"], f"{BRICK}/app")


def test_a_scrub_reads_only_suspects_through_mounts(servers: Servers) -> None:
    suspects = """from holdfast.engines.files.gluster.service.scrubbing import *
paths = list(list_all_paths(comparison.Mounts({"a": read_settings().brick_path}, Path(), "a", Path())))
print(*sorted(set(paths) - find_sound_paths(paths)))"""
    assert servers["a"].python(suspects).split() == []
    servers["c"].shell(f"cd {BRICK}/app/old; printf x | dd of=1/1 conv=notrunc")
    assert servers["a"].python(suspects).split() == ["app/old/1/1"]


def test_a_scrub_heals_each_brick_while_files_change(servers: Servers) -> None:
    expected = checksums(servers["b"], FOLDER)
    damage = f"""cd {BRICK}/app/old
    lose() {{
        id=$(getfattr -h --only-values -n trusted.gfid $1 | od -An -tx1 | tr -d ' \\n')
        rm -r $1 {BRICK}/.glusterfs/${{id:0:2}}/${{id:2:2}}/${{id:0:8}}-*
    }}
    change() {{ printf rotten | dd of="$1" conv=notrunc; }}"""
    servers["a"].shell(f"{damage}; change 1/1; for file in 2/*; do lose $file; done; lose 2")
    servers["b"].shell(f"{damage}; change odd*; truncate -s 0 1/2; chmod 600 1/3")
    servers["c"].shell(f"{damage}; change 3/1; lose 3/2")
    with busy_application(servers["b"]):
        report = servers["a"].run(PROGRAM, "scrub").stdout
    assert "7 files were healed, 0 still differ" in report, report
    assert "slower" not in report
    wait_until_current(servers["a"])
    copies = [checksums(servers[host], f"{BRICK}/app") for host in "abc"]
    assert copies == 3 * [checksums(servers["b"], FOLDER)]
    assert_right(copies[0], expected)


def test_a_scrub_gives_no_gfid_of_its_own_to_a_directory_that_a_brick_is_creating(servers: Servers) -> None:
    """A directory without a gfid on b's disk imitates the moment in which b's brick process creates it."""
    servers["a"].shell("gluster volume heal uploads disable")
    try:
        servers["b"].stop_brick()
        as_application(servers["a"], "mkdir -p new/deep; echo new > new/deep/file")
        servers["b"].start_glusterd()
        wait_until("the brick", lambda: servers["b"].shell("pidof glusterfsd || true"), WAIT_S)
        servers["b"].shell(f"mkdir {BRICK}/app/new")
        servers["a"].python("""from holdfast.engines.files.gluster.service.scrubbing import *
from holdfast.engines.files.gluster.service.scrubbing import _mount_all
assert holds_within(lambda: all(read_brick_reachability().values()), 60, 1)
with _mount_all() as mounts:
    list(select_suspects(mounts, list_all_paths(mounts)))
    comparison.find_differences(mounts, [Path("app/new/deep")])""")
        attributes = os.listxattr(f"{servers['b'].root}{BRICK}/app/new")
    finally:
        resume_healing(servers)
    assert "trusted.gfid" not in attributes
    assert checksums(servers["b"], f"{BRICK}/app/new") == {"deep/file": checksum(b"new\n")}


def test_a_returning_brick_shows_no_old_permissions_before_its_heal(servers: Servers) -> None:
    """It has missed one change while it was away, and lost the other one."""
    as_application(servers["b"], "chmod 700 old/1; chmod 600 old/1/1")
    servers["a"].shell(f"cd {BRICK}/app/old; chmod 755 1; chmod 644 1/1; chown -h root 1/1 link")
    with outdated_brick(servers, "chmod 710 old/2; chmod 640 old/2/1"):
        for root in (BRICK, MOUNT):
            modes = servers["a"].shell(f"cd {root}/app/old; stat --format=%a:%U 1 1/1 2 2/1 link")
            assert modes.split() == ["700:app", "600:app", "710:app", "640:app", "777:app"]


def mirror(standby: Server, before_times: str = "true") -> set[str]:
    """Make a first copy; return the files that the full pass has sent.

    ``before_times`` is run on the standby after the files have come from the brick, and before their times come.
    """
    code = f"""from holdfast.engines.files.rsync.service import copying
from holdfast.host import records
import os, pathlib
has_many_files = copying._has_many_files
def pause(folder):
    if folder.startswith(str(copying.SPOOL)):
        assert os.system({before_times!r}) == 0
    return has_many_files(folder)
copying._has_many_files = pause
settings, histories = records.read(copying.MirrorSettings, pathlib.Path("{MIRROR_FOLDER}/settings.json")), {{}}
os.chdir(settings.root)
copying.mirror_folders(settings, "a", lambda: None, histories, is_first_copy=True)
print(*map(ascii, map(os.fsdecode, histories["app"].updated_paths)), sep="\\n")"""
    sent = {ast.literal_eval(line) for line in standby.python(code).splitlines() if line.startswith("'")}
    assert not Path(f"{standby.root}{SPOOL}").exists()
    return {name for name in sent if Path(f"{standby.root}{FOLDER}", name).is_file()}


@pytest.fixture
def standby(servers: Servers) -> Server:
    """The second site, whose folder is empty and closed."""
    servers["z"].shell(f"find {FOLDER} -mindepth 1 -delete")
    servers["z"].shell(f"chown 0:{GROUP} {MOUNT}; chmod {FOLDER_CLOSED_MODE:o} {MOUNT}")
    if MIRROR_SERVER not in servers["a"].processes:
        servers["a"].start_command_of(MIRROR_SERVER)
    wait_until("the server", lambda: servers["a"].shell(f"ss -Hltn sport = {MIRROR_PORT}"), WAIT_S)
    return servers["z"]


def test_the_first_copy_to_a_second_site_is_loaded_and_not_sent_again(servers: Servers, standby: Server) -> None:
    expected = checksums(servers["b"], FOLDER)
    # As if the file had changed after it was fetched, and had kept its size.
    outdate = f"printf outdated | dd of={SPOOL}/app/old/1/1 conv=notrunc status=none"
    with busy_application(servers["b"]):
        sent = mirror(standby, outdate)
    assert {name for name in sent if not name.startswith("busy/")} == {"old/1/1"}
    assert_right(checksums(standby, FOLDER), expected)
    mirror(standby)
    assert checksums(standby, FOLDER) == checksums(servers["b"], FOLDER)


def test_a_pass_misses_no_change_that_the_sources_brick_lacks(servers: Servers, standby: Server) -> None:
    """Edits on the disks imitate a writer that is cut off from a's brick, which a's own clients still reach."""
    mirror(standby)
    mark = f"setfattr -n trusted.afr.uploads-client-0 -v 0x{1:08x}{0:016x} 1"
    gfid = gfid_of(f"{servers['b'].root}{BRICK}/app/old/1/1")
    index_entry = f"{BRICK}/{HEAL_INDEX}/{gfid}"
    try:
        servers["b"].shell("gluster volume heal uploads disable")
        for host in "bc":
            servers[host].shell(f"cd {BRICK}/app/old/1; echo >> 1; {mark}; touch {index_entry}")
        time.sleep(1.5)
        assert mirror(standby) == {"old/1/1"}
        assert checksums(standby, FOLDER) == checksums(servers["b"], f"{BRICK}/app")
    finally:
        as_application(servers["b"], "rm old/1/1")
        resume_healing(servers)


def test_the_first_copy_removes_what_an_interrupted_load_has_left(servers: Servers, standby: Server) -> None:
    standby.shell(f"mkdir {FOLDER}/{INCOMING}; cd {FOLDER}/{INCOMING}; touch $(seq 20); chown -R app .")
    assert mirror(standby) == set()
    assert checksums(standby, FOLDER) == checksums(servers["b"], FOLDER)
    assert standby.shell(f"find {MOUNT} -name {INCOMING}") == ""


def test_the_first_copy_does_not_come_from_an_outdated_brick(servers: Servers, standby: Server) -> None:
    with outdated_brick(servers):
        assert "old/3/1" in mirror(standby)
        assert checksums(standby, FOLDER) == checksums(servers["b"], f"{BRICK}/app")
