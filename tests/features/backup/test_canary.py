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
from holdfast.core.service.protocol import Data
from holdfast.features.backup.service.canary import answer
from holdfast.host.errors import HostError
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
