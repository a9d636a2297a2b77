"""Off-site storages: how each provider is addressed, and the relays that pgBackRest needs for some of them."""

import asyncio
import json
import re
import shutil
import ssl
import subprocess
import sys
import time
from contextlib import closing, nullcontext
from http.client import HTTPSConnection, RemoteDisconnected
from pathlib import Path
from unittest.mock import Mock

import asyncssh
import pytest

from holdfast.config.errors import SpecError
from holdfast.config.options.storage import S3, Sftp
from holdfast.engines.backup.pgbackrest import storage as pgbackrest
from holdfast.engines.backup.pgbackrest.service import backups, engine, restoring, sftp
from holdfast.engines.backup.pgbackrest.service.s3_relay import Storage, start_relay
from holdfast.engines.backup.restic import storage as restic
from holdfast.features.init.backup_option import read_backup_destination
from tests.support.cluster_files import build_design
from tests.support.lab.storage import USER, make_certificate, s3_proxy, sftp_storage
from tests.support.project import ROOT

FRANKFURT = "s3.eu-central-1.amazonaws.com"
TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  database: {}
  backup: {to: [{s3: {access_key: me, secret_key: s3.key, OPTIONS}}]}
"""


@pytest.mark.parametrize(
    ("endpoint", "options", "style", "region"),
    [
        (FRANKFURT, {}, "host", "eu-central-1"),
        (f"{FRANKFURT}:443", {}, "host", "eu-central-1"),
        (FRANKFURT.upper(), {}, "host", "eu-central-1"),
        (FRANKFURT, {"bucket": "backups.example.org"}, "path", "eu-central-1"),
        ("s3.dualstack.ap-southeast-2.amazonaws.com", {}, "host", "ap-southeast-2"),
        ("s3-eu-west-1.amazonaws.com", {}, "host", "eu-west-1"),
        ("s3-fips.us-gov-west-1.amazonaws.com", {}, "host", "us-gov-west-1"),
        ("s3.cn-north-1.amazonaws.com.cn", {}, "host", "cn-north-1"),
        ("bucket.vpce-1a2b-5e6f.s3.us-east-2.vpce.amazonaws.com", {}, "host", "us-east-2"),
        ("s3.amazonaws.com", {}, "host", "us-east-1"),
        ("s3.amazonaws.com", {"region": "eu-west-1"}, "host", "eu-west-1"),
        ("minio-1.eu-west-1.elb.amazonaws.com", {}, "path", "us-east-1"),
        ("oss-cn-hangzhou.aliyuncs.com", {}, "host", "oss-cn-hangzhou"),
        ("s3.oss-eu-central-1-internal.aliyuncs.com", {}, "host", "oss-eu-central-1"),
        ("oss-accelerate.aliyuncs.com", {"region": "cn-beijing"}, "host", "cn-beijing"),
        ("obs.cn-north-4.myhuaweicloud.com", {}, "host", "cn-north-4"),
        ("obs.eu-west-101.myhuaweicloud.eu", {}, "host", "eu-west-101"),
        ("cos.ap-guangzhou.myqcloud.com", {}, "host", "ap-guangzhou"),
        ("0123abcd.eu.r2.cloudflarestorage.com", {}, "path", "auto"),
        ("s3.us-west-004.backblazeb2.com", {}, "path", "us-west-004"),
        ("fsn1.your-objectstorage.com", {}, "path", "fsn1"),
        # Works, with all keys in a folder "backups". Another style or endpoint would hide those.
        ("backups.fsn1.your-objectstorage.com", {}, "path", "us-east-1"),
        ("s3.store.example.org:9000", {}, "path", "us-east-1"),
        ("store.example.org:9000", {"style": "host", "region": "home"}, "host", "home"),
    ],
)
def test_all_clients_address_a_bucket_as_its_provider_wants(
    endpoint: str, options: dict[str, str], style: str, region: str
) -> None:
    options = {"endpoint": endpoint, "bucket": "backups"} | options
    assert build_design(TEXT.replace("OPTIONS", json.dumps(options)[1:-1]))
    s3 = S3(access_key="me", secret_key="s3.key", **options)
    server = (f"{s3.bucket}." if style == "host" else "") + endpoint.removesuffix(":443")
    settings = pgbackrest.storage_settings(s3, "shop", "", "")
    assert (settings["s3-uri-style"], settings["s3-region"]) == (style, region)
    settings = restic.storage_settings(s3, "shop", "")
    assert settings["options"] == [f"--option=s3.bucket-lookup={'dns' if style == 'host' else 'path'}"]
    assert (settings["address"][0], settings["environment"]["AWS_DEFAULT_REGION"]) == (server.split(":")[0], region)
    assert (s3.connection["server"], s3.connection["region"]) == (server, region)
    assert s3.connection["prefix"] == ("/" if style == "host" else f"/{s3.bucket}/")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (f"endpoint: {FRANKFURT}, bucket: shop, region: dualstack", r"yaml:5:\d+: .* in the region dualstack"),
        ("endpoint: s3.amazonaws.com, bucket: a.org, region: eu-west-1", "write the endpoint of the bucket's region"),
        (f"endpoint: {FRANKFURT}, bucket: a.org, style: host", "with dots; leave `style` out"),
        (f"endpoint: shop.{FRANKFURT}, bucket: shop", f"must not contain the bucket; write {FRANKFURT}"),
        ("endpoint: shop.oss-cn-beijing.aliyuncs.com, bucket: shop", "write oss-cn-beijing.aliyuncs.com"),
        ("endpoint: oss-cn-beijing.aliyuncs.com, bucket: shop, style: path", "OSS refuses the style `path`"),
        ("endpoint: obs.cn-north-4.myhuaweicloud.com, bucket: a.org", "use a bucket without dots"),
        ("endpoint: 192.0.2.1, bucket: shop, style: host", "needs an endpoint with a DNS name"),
        ("endpoint: store.example.org, bucket: shop, style: dns", "host.*path"),
    ],
)
def test_an_address_that_cannot_work_is_refused(options: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        build_design(TEXT.replace("OPTIONS", options))


def test_init_guesses_no_region_of_a_known_provider(tmp_path: Path) -> None:
    (tmp_path / "backup.key").write_text("secret")
    destination = read_backup_destination("s3://me@s3.dualstack.eu-west-1.amazonaws.com/shop", tmp_path)
    assert S3(**destination["s3"]).signing_region == "eu-west-1"


def test_the_lifecycle_rule_of_the_guide_leaves_nothing_behind() -> None:
    guide = (ROOT / "docs/how-to/backups.md").read_text()
    (rule,) = json.loads(re.findall(r"""'(\{"Rules".*?)'""", guide, re.DOTALL)[0])["Rules"]
    assert rule["Expiration"] == {"ExpiredObjectDeleteMarker": True}
    assert {"NoncurrentVersionExpiration", "AbortIncompleteMultipartUpload"} <= rule.keys()


@pytest.mark.parametrize(("exit_code", "options"), [(31, ()), (0, ("--no-checksum-page-error",))])
def test_only_a_pgbackrest_that_refuses_damaged_pages_is_told_to_accept_them(
    exit_code: int, options: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The exit codes are those of versions 2.55.1 and 2.60.0."""
    program = tmp_path / "pgbackrest"
    program.write_text(f'#!/bin/sh\n[ "$*" = "help restore checksum-page-error" ] && exit {exit_code}\n')
    program.chmod(0o755)
    monkeypatch.setattr(engine, "PGBACKREST", str(program))
    assert engine.damaged_page_options.__wrapped__() == options


def test_restore_and_expire_both_accept_damaged_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    option, run = "--no-checksum-page-error", Mock()
    for module in (backups, restoring):
        monkeypatch.setattr(module, "damaged_page_options", lambda: (option,))
        monkeypatch.setattr(module, "pgbackrest", run)
    monkeypatch.setattr(backups, "sftp_relay", lambda _: nullcontext(()))
    monkeypatch.setattr(restoring, "location_of", str)
    restoring.restore_first_usable("data", "shop", [(1, {"label": "F"})], (), None, Path("config"))
    monkeypatch.setattr(backups, "query_info", lambda *_: [])
    monkeypatch.setattr(backups, "read_test_results", lambda *_: {})
    monkeypatch.setattr(backups, "read_config", lambda _: Mock(getint=lambda *_: 14))
    backups.expire("shop", 1)
    assert [call.args[-1] for call in run.call_args_list if option in call.args] == ["restore", "expire"]


def ask(port: int, *paths: str, key: str = USER) -> list[tuple[int, str]]:
    """Send requests over one connection, as pgBackRest does, and return the status and reason of each response."""
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    responses = []
    with closing(HTTPSConnection("127.0.0.1", port, timeout=30, context=tls)) as connection:
        for path in paths:
            connection.request("PUT", path, b"x" * 20_000_000, {"authorization": f"AWS4 Credential={key}/today"})
            response = connection.getresponse()
            response.read()
            responses.append((response.status, response.reason))
    return responses


@pytest.mark.slow
def test_the_relay_turns_throttling_into_an_error_that_pgbackrest_retries(tmp_path: Path) -> None:
    key, certificate = make_certificate("127.0.0.1", tmp_path)
    shutil.copy(key, tmp_path / "host.key")
    shutil.copy(certificate, tmp_path / "host.crt")
    with s3_proxy("127.0.0.1", tmp_path, lambda _method, path: (int(path[1:]), "Code")) as port:
        storage = Storage("127.0.0.1", port, str(certificate), USER)
        relay_port = start_relay(storage, tmp_path)
        responses = ask(relay_port, "/429", "/200", "/403", "/429")
        assert [status for status, _ in responses] == [503, 200, 403, 503]
        with pytest.raises((RemoteDisconnected, OSError)):
            ask(relay_port, "/200", key="another")
        ((status, reason),) = ask(start_relay(storage._replace(ca_file=None), tmp_path), "/200")
        assert (status, "certificate verify failed" in reason) == (400, True)
    assert ask(relay_port, "/200")[0][0] == 502


@pytest.mark.slow
def test_a_forwarded_session_outlasts_a_server_that_drops_idle_connections(tmp_path: Path) -> None:
    idle_s = sftp.PING_INTERVAL_S + 3

    class CountsOnlyRequests(asyncssh.SFTPServer):
        """SSH's own keepalives do not keep a session open here."""

        def __init__(self, channel: asyncssh.SSHServerChannel, chroot: bytes) -> None:
            super().__init__(channel, chroot)
            self.timer = asyncio.get_running_loop().call_later(2 * idle_s, self.connection.abort)

        def map_path(self, path: bytes) -> bytes:
            self.timer.cancel()
            self.timer = asyncio.get_running_loop().call_later(idle_s, self.connection.abort)
            return super().map_path(path)

    with sftp_storage("127.0.0.1", tmp_path / "storage", tmp_path, server=CountsOnlyRequests) as text:
        place = Sftp(server=re.findall('"(.*)"', text)[0], user=USER, path="/backups", key="key", known_hosts="hosts")
        (tmp_path / "storage.key").chmod(0o600)
        (tmp_path / "storage.hosts").rename(tmp_path / "storage.known_hosts")
        options = pgbackrest.storage_settings(place, "shop", "", f"{tmp_path}/storage.")
        argv = (sys.executable, "-c", f"import {sftp.__name__} as sftp; sftp.forward_session({options})")
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as relay:
            session = sftp.SftpSession(relay.stdin, relay.stdout)
            # A client on a busy host is late with its first packet.
            time.sleep(sftp.PING_INTERVAL_S + 1)
            session.request(sftp.INIT, number=sftp.VERSION)
            time.sleep(2 * idle_s)
            assert "backups" in dict(session.list_entries("/"))
            relay.stdin.close()
            assert relay.wait(30) == 0
