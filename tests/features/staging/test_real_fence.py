"""The fence's rules in a real kernel, loaded by Debian's nft. All addresses are the rig's own."""

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.design.design import make_design
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.openings import Opening
from holdfast.features.staging.engine.service.opening import OpeningRules
from holdfast.host import commands
from holdfast.host.waiting import wait_until
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_spec
from tests.support.rig import Rig, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

FILE = """
name: till
hosts: {a: 10.77.0.11}
layers:
  edge: {}
  app: {source: site, command: serve, domains: [example.org]}
"""
SPEC = replace(build_spec(FILE), stagings={"app": Staging("staging.example.org", "a")})
NAMES, PORT = StagingNames(SPEC.layers["app"]), 4242
AS_COPY = ("setpriv", f"--reuid={NAMES.user}", f"--regid={NAMES.user}", "--clear-groups", "python3", "-c")
# Fills the buffers of a connection, and leaves the rest to the kernel. Prints the number of bytes.
SEND_AND_EXIT = f"""
import socket
link = socket.create_connection(("127.0.0.1", {PORT}))
link.setblocking(False)
print(link.send(bytes(2**26)))
"""


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    design = make_design(SPEC)
    with running_rig(tmp_path / "rig", design, ("nftables", "passwd", "python3")) as rig:
        rig.install(design, Member("staging", "a"), {})
        rig.run("ln", "-sfT", "/proc/self/fd", "/dev/fd")
        rig.start("fence", NAMES.program_path("fence"), "hold")
        rig.run("timeout", "60", NAMES.program_path("fence"), "wait")
        monkeypatch.setattr(commands, "output", lambda argv, _, stdin_data: rig.run(*argv, stdin=stdin_data))
        yield rig


def connect(rig: Rig) -> str:
    return rig.run(*AS_COPY, f"import socket; socket.create_connection(('::1', {PORT}), 5)", check=False).stderr


def test_the_fence_outlasts_a_flush_and_an_opening_does_not(rig: Rig) -> None:
    opening = OpeningRules(NAMES.opening_table(Opening.ALL), Path(NAMES.opening_file(Opening.ALL)))
    with rig.network(), socket.create_server(("::1", PORT), family=socket.AF_INET6):
        assert "ConnectionRefusedError" in connect(rig)
        opening.open_for(3600)
        assert connect(rig) == ""
        rig.run("nft", "flush", "ruleset")
        assert "ConnectionRefusedError" in connect(rig)
        opening.open_for(3600)
        opening.open_for(1)
        wait_until("the end of the shorter time", lambda: "ConnectionRefusedError" in connect(rig), 20)


def test_a_closed_socket_sends_nothing_more_after_the_end(rig: Rig) -> None:
    opening = OpeningRules(NAMES.opening_table(Opening.ALL), Path(NAMES.opening_file(Opening.ALL)))
    with rig.network(), socket.create_server(("127.0.0.1", PORT)) as listener:
        opening.open_for(3600)
        sent_bytes, received_bytes = int(rig.run(*AS_COPY, SEND_AND_EXIT).stdout), 0
        opening.shut()
        with listener.accept()[0] as link, suppress(TimeoutError, ConnectionResetError):
            link.settimeout(2)
            while block := link.recv(2**20):
                received_bytes += len(block)
    assert 0 < received_bytes < sent_bytes
