"""What an audit must find: a port opened by hand, a key that everybody can read, an old package."""

import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from holdfast.common.debian import STABLE
from holdfast.features.audit.lists import EXPLOITED_FILE
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

PASSWORDS, KEY = "/etc/holdfast/app.env", "/etc/ssl/by-hand.key"
# A package that Debian has, in a version that it has no more.
OLD = """
folder=$(mktemp -d) && chmod 755 "$folder" && mkdir "$folder/DEBIAN" && cd "$folder"
printf '%s\\n' 'Package: hello' 'Version: 0.1-1' 'Architecture: all' 'Maintainer: nobody <nobody@example.org>' \\
    'Description: an old package' >DEBIAN/control
dpkg-deb --build "$folder" /tmp/hello.deb && dpkg --install /tmp/hello.deb
rm -r /tmp/hello.deb "$folder"
"""
TRACKER = b"""VERSION 1
CVE-2026-1,,made up for this test

hello,0,S  F,2.10-1,

hello,hello
"""


@contextmanager
def holes(cluster: LabCluster) -> Iterator[None]:
    """Four holes on a machine, while the block runs."""
    inside = cluster.inside
    mode = inside("a", "stat", "-c", "%a", PASSWORDS).strip()
    try:
        inside("a", "systemd-run", "--unit=by-hand", "--collect", "python3", "-m", "http.server", "8888")
        inside("a", "nft", "insert", "rule", "inet", "holdfast", "input", "tcp", "dport", "8888", "accept")
        inside("a", "chmod", "o+r", PASSWORDS)
        inside("a", "openssl", "genpkey", "-algorithm", "ed25519", "-out", KEY)
        inside("a", "chmod", "644", KEY)
        inside("a", "sh", "-ec", OLD)
        yield
    finally:
        inside("a", "systemctl", "stop", "by-hand", check=False)
        inside("a", "systemctl", "restart", "holdfast-firewall.service")
        inside("a", "chmod", mode, PASSWORDS)
        inside("a", "rm", "-f", KEY)
        inside("a", "dpkg", "--purge", "hello", check=False)


@pytest.mark.long
def test_holes_are_found_and_gone_when_they_are_mended(
    cluster: LabCluster, tmp_path: Path, measured: Measured
) -> None:
    (tmp_path / STABLE.codename).write_bytes(zlib.compress(TRACKER))
    (tmp_path / EXPLOITED_FILE).write_text('{"vulnerabilities": [{"cveID": "CVE-2026-1"}]}')
    audit = ("check", "security", "--lists", str(tmp_path))
    before = cluster.data(*audit, expect=None)
    with holes(cluster):
        found = cluster.data(*audit, expect=3)
        assert "load the table" in cluster.holdfast("plan").stdout, "the rule that was added by hand"
    high = {each["subject"] for each in found["findings"] if each["severity"] in ("high", "critical")}
    assert high == {"8888/tcp", PASSWORDS, KEY, "hello"}
    assert high <= {each["subject"] for each in found["new"]}
    after = cluster.data(*audit, expect=None)
    assert high <= {each["subject"] for each in after["gone"]}
    assert after["findings"] == before["findings"]
    measured("holes made by hand that an audit found", f"{len(high)} of 4")
