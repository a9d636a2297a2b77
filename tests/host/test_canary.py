"""What a canary finds out about real storages."""

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from threading import Event

import asyncssh
import pytest
from ruamel.yaml import YAML

from holdfast.config.options.storage import S3, Sftp
from holdfast.core.contract.parts import Unit
from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.core.fleet import probes_of
from holdfast.core.service.protocol import Data
from holdfast.core.status.judgement import is_sick
from holdfast.engines.backup.status import read_protection
from holdfast.host.canary import answer
from holdfast.host.collectors import read_host_state
from holdfast.host.errors import HostError
from holdfast.host.protection import try_due_canaries
from tests.support.cluster_files import build_design, cluster_file
from tests.support.lab.storage import LIMITED, USER, Throttle, make_certificate, s3_proxy, s3_storage, sftp_storage

pytestmark = pytest.mark.slow

VERSIONS = {"versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"}
LOCK = (
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    "<Mode>{}</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)
DENIAL = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObjectVersion", "Resource": "arn:aws:s3:::denied/*"}
BUCKETS = {
    "plain": {},
    "versioned": VERSIONS,
    "governance": VERSIONS | {"object-lock": LOCK.format("GOVERNANCE")},
    "compliance": VERSIONS | {"object-lock": LOCK.format("COMPLIANCE")},
    "denied": VERSIONS | {"policy": json.dumps({"Version": "2012-10-17", "Statement": [DENIAL]})},
}


def request_for(place: str, folder: Path) -> Data:
    """Give the storage's files the names that they have on a server."""
    (options,) = YAML(typ="safe").load(place).values()
    for name in options.keys() & {"secret_key", "ca", "key", "known_hosts"}:
        Path(shutil.copy(folder / options[name], folder / f"1.{name}")).chmod(0o600)
    storage = (S3 if "bucket" in options else Sftp)(**options)
    return {"storage": storage.connection, "keys": f"{folder}/1.", "folder": "shop"}


@pytest.fixture(scope="module")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Data]:
    folder = tmp_path_factory.mktemp("s3")
    with s3_storage("127.0.0.1", folder / "data", folder) as place:
        request = request_for(place, folder)
        login = ("--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{USER}:{(folder / '1.secret_key').read_text()}")
        curl = ("curl", "-fsSk", "--retry", "6", "--retry-connrefused", "-XPUT", "-HContent-Type:text/xml", *login)
        for name, settings in BUCKETS.items():
            for path, body in {name: "", **{f"{name}?{key}=": each for key, each in settings.items()}}.items():
                content = ("-d", body, f"-Hx-amz-content-sha256:{hashlib.sha256(body.encode()).hexdigest()}")
                subprocess.run([*curl, *content, f"https://{request['storage']['endpoint']}/{path}"], check=True)
        yield request


@pytest.mark.parametrize(
    ("bucket", "key", "verdict", "why"),
    [
        ("plain", USER, "deletable", "no versions"),
        ("versioned", USER, "deletable", "may delete them"),
        ("governance", USER, "deletable", "bypass"),
        ("governance", LIMITED, "locked", "has expired"),
        ("compliance", USER, "locked", "has expired"),
        ("denied", LIMITED, "protected", "may not delete"),
    ],
)
def test_a_bucket(s3: Data, bucket: str, key: str, verdict: str, why: str) -> None:
    found = answer(s3 | {"storage": s3["storage"] | {"prefix": f"/{bucket}/", "access_key": key}})
    assert (found["verdict"], why in found["reason"]) == (verdict, True), found


def test_a_wrong_key_is_no_protection(s3: Data) -> None:
    with pytest.raises(HostError, match="403"):
        answer(s3 | {"storage": s3["storage"] | {"access_key": "nobody"}})


@pytest.mark.parametrize(
    ("is_locked", "verdict", "why"), [(False, "deletable", "no versions"), (True, "locked", "completed and expired")]
)
def test_a_bucket_of_r2(is_locked: bool, verdict: str, why: str, tmp_path: Path) -> None:
    """R2 is imitated: it throttles, names versions that it does not keep, and has a code of its own for locks."""
    throttle = Throttle(nth=2)

    def r2(method: str, path: str) -> tuple[int, str]:
        if refusal := throttle(method, path):
            return refusal
        if "versionId" in path:
            return 501, "NotImplemented"
        return (403, "ObjectLockedByBucketPolicy") if is_locked and method == "DELETE" else (200, "")

    make_certificate("127.0.0.1", tmp_path)
    (tmp_path / "secret").write_text("secret")
    with s3_proxy("127.0.0.1", tmp_path, r2) as port:
        options = f'endpoint: "127.0.0.1:{port}", bucket: shop, access_key: me, secret_key: secret, ca: store.crt'
        found = answer(request_for(f"{{s3: {{{options}}}}}", tmp_path))
    assert (found["verdict"], why in found["reason"], bool(throttle.refused)) == (verdict, True, True), found


class NoRemoval(asyncssh.SFTPServer):
    def remove(self, path: bytes) -> None:
        raise asyncssh.SFTPPermissionDenied(path.decode())


class NoRewriting(NoRemoval):
    def open(self, path: bytes, pflags: int, attrs: asyncssh.SFTPAttrs) -> object:
        return super().open(path, pflags | (asyncssh.FXF_EXCL if pflags & asyncssh.FXF_WRITE else 0), attrs)


class WriteOnce(NoRewriting):
    def posix_rename(self, oldpath: bytes, newpath: bytes) -> None:
        self.rename(oldpath, newpath)


@pytest.mark.skipif(not shutil.which("sftp"), reason="no sftp on this computer")
@pytest.mark.parametrize("server", [asyncssh.SFTPServer, NoRemoval, NoRewriting, WriteOnce])
def test_a_directory(server: type[asyncssh.SFTPServer], tmp_path: Path) -> None:
    silent, backup = Event(), tmp_path / "data/backups/shop/backup"
    backup.parent.mkdir(parents=True)
    backup.write_text("precious")
    with sftp_storage("127.0.0.1", tmp_path / "data", tmp_path, silent, server) as place:
        request = request_for(place, tmp_path)
        assert answer(request)["verdict"] == ("protected" if server is WriteOnce else "deletable")
        silent.set()
        with pytest.raises(HostError):
            answer(request)
    assert backup.read_text() == "precious"


@pytest.mark.skipif(not shutil.which("sftp"), reason="no sftp on this computer")
@pytest.mark.parametrize("server", [asyncssh.SFTPServer, WriteOnce])
def test_only_a_recent_proof_keeps_the_status_healthy(server: type[asyncssh.SFTPServer], tmp_path: Path) -> None:
    silent, paths = Event(), {name: str(tmp_path / name) for name in ("storages", "results")}

    def warning(days_later: int = 0) -> str:
        state = read_host_state(documents=paths)
        reading = read_protection(state | {"now": state["now"] + days_later * 86400})
        assert (reading.state, is_sick(reading)) == (State.OK, bool(reading.warnings)), "gates see only the state"
        return reading.warnings.get(Code.STORAGE_UNPROTECTED, "")

    with sftp_storage("127.0.0.1", tmp_path / "data", tmp_path, silent, server) as place:
        storages = {1: {"location": "sftp:box", "request": request_for(place, tmp_path)}}
        (tmp_path / "storages").write_text(json.dumps(storages))
        assert "not been tried yet" in warning()
        try_due_canaries(*paths.values())
        if server is not WriteOnce:
            assert "the canary was deleted" in warning()
            return
        silent.set()
        try_due_canaries(*paths.values())
        assert (warning(), "over a week" in warning(days_later=9)) == ("", True)
        # Another key may have other rights, and a storage that does not answer proves nothing.
        with (tmp_path / "1.key").open("a") as key:
            key.write("\n")
        try_due_canaries(*paths.values())
        assert "sftp:box is not known to be safe" in warning()


@pytest.mark.parametrize(("database", "engine"), [("postgres", "pgbackrest"), ("galera", "restic")])
@pytest.mark.parametrize("is_accepted", [False, True])
def test_one_host_tries_a_storage_unless_the_risk_is_accepted(database: str, engine: str, is_accepted: bool) -> None:
    storage = f"{{endpoint: s3.example.org, bucket: shop, access_key: me, secret_key: k, deletable: {is_accepted}}}"
    design = build_design(cluster_file(f"database: {{engine: {database}}}, backup: {{to: [{{s3: {storage}}}]}}"))
    parts = ((member, part) for member in design.members for part in design.parts[member])
    timers = [member for member, part in parts if isinstance(part, Unit) and "canary" in part.name]
    probed = [
        member for member in design.members if "protection" in (each.name for each in probes_of(design, member))
    ]
    assert (timers, [member.component for member in timers]) == (probed, [] if is_accepted else [engine])
