"""Debian's pgBackRest and Holdfast's program, with storages that throttle requests and drop idle connections."""

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import asyncssh
import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.contract.programs import CURRENT_VERSION, program_sources
from holdfast.engines.backup.pgbackrest.build import PROGRAM, PUSH_SCRIPT
from holdfast.host.waiting import holds_within
from holdfast.state import authority as pki
from tests.support.cluster_files import build_design
from tests.support.lab.storage import BUCKET_HOST, Throttle, sftp_storage, strict_s3_storage
from tests.support.rig import Rig, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

PACKAGES = ("ca-certificates", "openssh-server", "pgbackrest", "postgresql", "python3")
HERE, DATA, PROGRAMS = "10.5.0.1", "/var/lib/postgresql/17/shop", "/usr/lib/postgresql/17/bin"
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
TEXT = f"name: shop\nhosts: {{a: {HERE}}}\nlayers: {{database: {{}}, backup: {{to: [STORAGE]}}}}"
# The files in which the storages of the tests leave their keys.
KEY_FILES = {"secret_key": "store.secret", "ca": "store.crt", "key": "storage.key", "known_hosts": "storage.hosts"}
IDLE_S, TABLES, ROWS = 10, 12, 70_000


class SlowServer(asyncssh.SFTPServer):
    """Takes long over each large table. The session that copies is never idle for `IDLE_S`, but the others are."""

    async def open(self, path: bytes, pflags: int, attrs: asyncssh.SFTPAttrs) -> object:
        if b"/pg_data/base/" in path:
            await asyncio.sleep(2 if pflags & asyncssh.FXF_WRITE else 4)
        return super().open(path, pflags, attrs)


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    design = build_design(TEXT.replace("STORAGE", "{hosts: [a]}"))
    with running_rig(tmp_path / "rig", design, PACKAGES) as rig, rig.network():
        rig.write("/etc/hosts", f"127.0.0.1 localhost\n{HERE} a {BUCKET_HOST}\n")
        for name, source in program_sources().items():
            path = Path(f"{rig.root}{CURRENT_VERSION}", name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source)
        yield rig


def install(rig: Rig, storage: str, beside: Path) -> None:
    authority = pki.new_authority("shop", pki.now())
    host = pki.issue_certificate(authority, Certificate("archive", "a", ("a",), (HERE, "127.0.0.1")), pki.now())
    values = {
        f"backup/1/{name}": path.read_text() for name, file in KEY_FILES.items() if (path := beside / file).exists()
    }
    values |= {"pki/ca/archive.crt": authority.certificate, "backup/key": "not to be told"}
    values |= {"pki/archive/a.crt": host.certificate, "pki/archive/a.key": host.key}
    rig.install(build_design(TEXT.replace("STORAGE", storage)), Member("pgbackrest", "a"), values)


def sql(rig: Rig, statement: str) -> str:
    return rig.run(*AS_POSTGRES, "psql", "-qAt", "--command", statement, check=False).stdout.strip()


def start_postgres(rig: Rig, *options: str) -> None:
    rig.start("postgres", *AS_POSTGRES, f"{PROGRAMS}/postgres", "-D", DATA, *options)
    assert holds_within(lambda: sql(rig, "SELECT pg_is_in_recovery()") == "f", 300, 0.5)


def back_up_and_restore(rig: Rig) -> None:
    rig.run("install", "-d", "-o", "postgres", "/run/postgresql", DATA, "/var/spool/pgbackrest")
    rig.run(*AS_POSTGRES, f"{PROGRAMS}/initdb", "--no-sync", "--data-checksums", DATA)
    start_postgres(rig, "--archive_mode=on", f"--archive_command={PUSH_SCRIPT} %p")
    for number in range(TABLES):
        sql(rig, f"CREATE TABLE t{number} AS SELECT generate_series(1, {ROWS}) AS id")
    rig.run(PROGRAM, "run")
    # Only the archived WAL has this row.
    sql(rig, "INSERT INTO t0 VALUES (0)")
    segment = sql(rig, "SELECT pg_walfile_name(pg_switch_wal())")
    assert holds_within(lambda: sql(rig, "SELECT last_archived_wal FROM pg_stat_archiver") == segment, 300, 0.5)
    rig.stop("postgres")
    rig.run("find", DATA, "-mindepth", "1", "-delete")
    rig.run(PROGRAM, "restore", DATA, "latest")
    start_postgres(rig)
    assert sql(rig, "SELECT count(*) FROM t0") == str(ROWS + 1)


def test_a_bucket_that_throttles_and_refuses_path_style(rig: Rig, tmp_path: Path) -> None:
    throttle = Throttle(nth=5)
    with strict_s3_storage(HERE, tmp_path / "bucket", tmp_path, throttle) as storage:
        install(rig, storage, tmp_path)
        back_up_and_restore(rig)
    assert any("backup.manifest" in path or "backup.info" in path for path in throttle.refused)


def test_an_sftp_server_that_drops_idle_connections(rig: Rig, tmp_path: Path) -> None:
    with sftp_storage(HERE, tmp_path / "box", tmp_path, server=SlowServer, idle_s=IDLE_S) as storage:
        install(rig, storage, tmp_path)
        back_up_and_restore(rig)
