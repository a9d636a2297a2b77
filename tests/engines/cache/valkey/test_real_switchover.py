"""Three real servers and sentinels with their generated settings, in one rig. A slow valkey-cli imitates the load."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, File, fill_values
from holdfast.core.contract.programs import LIBRARY
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_design, cluster_file
from tests.support.rig import CLIENT_PACKAGES, Rig, make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

DESIGN = build_design(cluster_file("cache: {}"))
ADDRESSES = {host.name: host.address for host in DESIGN.spec.hosts}
TOOL = f"{LIBRARY}/cache-tool"
CLIENT = shlex.split(
    "/valkey-cli --tls --cacert /a/valkey/tls/ca.crt --user operator --pass unused --no-auth-warning"
)


def start_host(rig: Rig, host: str, values: dict[str, str]) -> None:
    """Start a host's server and sentinel, with their files below /HOST."""
    paths = {"/etc/valkey": f"/{host}/valkey", "/var/lib/valkey": f"/{host}/data", "/etc/holdfast": f"/{host}"}
    for part in DESIGN.parts[Member("valkey", host)]:
        if isinstance(part, File):
            path, text = part.path, fill_values(part.content, values)
            for usual, own in paths.items():
                path, text = path.replace(usual, own), text.replace(usual, own)
            rig.write(path, text.replace(f"{ADDRESSES[host]} 127.0.0.1", ADDRESSES[host]))
            rig.run("chmod", f"{part.mode:o}", path)
    rig.run("mkdir", f"/{host}/data")
    for program in ("server", "sentinel"):
        rig.run(TOOL, program, f"/{host}/cache.json", "start")
    rig.start(f"server-{host}", "valkey-server", f"/{host}/data/valkey.conf", "--replica-priority", "100")
    rig.start(f"sentinel-{host}", "valkey-server", f"/{host}/data/sentinel.conf", "--sentinel")


@pytest.mark.parametrize("delay_s", [0.0, 0.35, 0.8])
def test_a_slow_host_switches_over_and_loses_nothing(tmp_path: Path, delay_s: float) -> None:
    root = authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", (), tuple(ADDRESSES.values())), authority.now())
    with running_rig(tmp_path / "rig", DESIGN, CLIENT_PACKAGES) as rig:

        def ask(host: str, *words: str) -> str:
            return rig.run(*CLIENT, "-h", ADDRESSES[host], *words, check=False).stdout

        rig.install_program()
        rig.run("cp", "/usr/bin/valkey-cli", "/valkey-cli")
        # An empty primary starts only when it has seen that the others are empty too.
        for host, address in reversed(ADDRESSES.items()):
            subprocess.run((*rig.enter, "ip", "address", "replace", f"{address}/32", "dev", "lo"), check=True)
            start_host(rig, host, make_values(DESIGN, root, own))
        for host in ADDRESSES:
            replicas = (host, "-p", "26379", "SENTINEL", "REPLICAS", "cache")
            assert holds_within(lambda words=replicas: ask(*words).count("status\nok") == 2, 120, 1), ask(*replicas)
            rig.run(TOOL, "sentinel", f"/{host}/cache.json", "timing")
        rig.write("/usr/bin/valkey-cli", f'#!/bin/sh\nsleep {delay_s}\nexec /valkey-cli "$@"\n')
        writer = shlex.join((*CLIENT, "-h", ADDRESSES["a"], "-r", "-1", "-i", "0.02", "INCR", "count"))
        rig.start("writer", "sh", "-c", f"exec stdbuf -oL {writer} > /acknowledged")

        output = rig.run(TOOL, "switchover", "/a/cache.json", ADDRESSES["b"]).stdout

        rig.stop("writer")
        assert "is the primary of the cache now" in output
        assert [ask(host, "ROLE").split()[0] for host in "ab"] == ["slave", "master"]
        acknowledged = max(int(word) for word in rig.read("/acknowledged").split() if word.isdigit())
        assert int(ask("b", "GET", "count")) == acknowledged
