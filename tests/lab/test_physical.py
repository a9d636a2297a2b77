"""The hardware checks on a machine: as the container that it is, then told that it is physical.

A lab has no disks. The real smartctl runs first and finds none; after that, samples answer in its place.
"""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.engines.system.hardware.build import REPORT, SERVICE
from tests.support.device_samples import Json, ata, nvme
from tests.support.lab.cluster import LabCluster, lab_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = "name: metal\nhosts: {a: 10.87.4.11}\nlayers: {metrics: {}}\n"
# The question whether it is a container keeps its answer: its clock still cannot be set.
PHYSICAL = '#!/bin/sh\n[ "$1" != --container ] || exec /usr/bin/systemd-detect-virt "$1"\necho none\nexit 1\n'
SMARTCTL = '#!/bin/sh\nfor last; do :; done\ncat "/srv/smart/${last##*[/-]}"\n'
ASK = "cd /etc/prometheus/tls; curl -s --cacert ca.crt --cert client.crt --key client.key https://a:9090/api/v1/query"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[LabCluster]:
    with lab_cluster(tmp_path, SPEC, "--bare") as made:
        made.holdfast("apply", "-y", timeout_s=900)
        yield made


def put(server: LabCluster, path: str, text: str) -> None:
    server.inside("a", "install", "-D", "/dev/stdin", path, stdin=text)


def reading(server: LabCluster) -> dict[str, Any]:
    return next(each for each in server.status()["members"] if each["component"] == "hardware")


def examined(server: LabCluster, **disks: Json) -> dict[str, Any]:
    scan = {"devices": [{"name": f"/dev/{name}", "type": "auto"} for name in disks]}
    for name, answer in (disks | {"open": scan}).items():
        put(server, f"/srv/smart/{name}", json.dumps(answer))
    server.inside("a", "systemctl", "start", "--wait", SERVICE)
    return reading(server)


def wait_for_series(server: LabCluster, query: str) -> None:
    server.inside("a", "systemctl", "start", "prometheus-members")
    ask, deadline = ("sh", "-c", f'{ASK} --data-urlencode "query=$0"', query), time.monotonic() + 60
    while not json.loads(server.inside("a", *ask))["data"]["result"]:
        assert time.monotonic() < deadline, f"no series for {query}"
        time.sleep(1)


def test_from_a_guest_to_a_dying_disk(server: LabCluster) -> None:
    server.ready()
    assert "not available here" in server.holdfast("status").stdout
    assert not server.inside("a", "find", REPORT, "/usr/sbin/smartctl", check=False)
    wait_for_series(server, 'holdfast_member_state{member="hardware"} == -1')

    put(server, "/usr/local/bin/systemd-detect-virt", PHYSICAL)
    put(server, f"/etc/systemd/system/{SERVICE}.d/lab.conf", "[Unit]\nConditionVirtualization=\n")
    server.inside("a", "systemctl", "daemon-reload")
    assert "smartmontools" in server.holdfast("apply", "-y").stdout
    found = examined(server)
    assert found["reason"] == "not available here: no disk gives SMART data"
    assert "disk" not in found["facts"], "smartctl has answered"
    assert "clock: drift in ppm" in found["facts"]

    put(server, "/usr/local/sbin/smartctl", SMARTCTL)
    server.inside("a", "rm", str(Path(REPORT).with_name("history.json")))
    found = examined(server, sda=ata(), nvme0=nvme())
    assert (found["state"], found["warning"]) == ("ok", "")
    found = examined(server, sda=ata(1975, failing=True), nvme0=nvme(media_errors=7))
    assert found["state"] == "degraded"
    assert found["reason"].startswith("disk sda (serial ZA1) fails")
    assert "more media errors (+7" in found["warning"]
    print(server.holdfast("status", expect=3).stdout)
    wait_for_series(server, 'holdfast_member_fact{fact="share of rated writes (disk nvme0)"} == 0.03')
    for alert in ("HelperUnhealthy", "MemberWarning"):
        wait_for_series(server, f'ALERTS{{alertname="{alert}",member="hardware"}}')

    server.inside(
        "a", "sed", "-i", "$a # by hand", f"/etc/systemd/system/{SERVICE}", "/etc/sysctl.d/60-holdfast.conf"
    )
    assert "continuing without hardware@a" in server.holdfast("apply", "-y").stderr
    assert server.data("plan")["changes"] == []
