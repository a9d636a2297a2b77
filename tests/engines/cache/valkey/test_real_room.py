"""How much data a real Valkey with a replica holds. The replica runs beside it, and there are no sentinels."""

import os
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_design
from tests.support.rig import Rig, make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

TEXT = "name: shop\nhosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}\nlayers: {cache: {maxmemory: %dmb}}\n"
USERS = "user default on nopass ~* &* +@all\nuser replication on nopass +@all\n"
MIB = 2**20
# With its header, a page fills a size class of the allocator.
PAGE = "x" * 20_400
# What a server needs for itself and its connections.
OWN_MB = 2


def ask(rig: Rig, server: str, *commands: str) -> str:
    stdin = "".join(f"{command}\n" for command in commands)
    return rig.run("valkey-cli", "-s", f"/{server}/socket", stdin=stdin, check=False).stdout


def start_server(rig: Rig, name: str, *settings: str) -> None:
    own_settings = (f"dir /{name}", f"unixsocket /{name}/socket", "aclfile /etc/users.acl", *settings)
    rig.write(f"/{name}/valkey.conf", "\n".join(("include /etc/valkey/holdfast.conf", *own_settings)))
    rig.start(name, "valkey-server", f"/{name}/valkey.conf")


@pytest.mark.parametrize("size_mb", [4, 32, 64])
def test_a_cache_holds_as_much_as_its_option_says(tmp_path: Path, size_mb: int) -> None:
    design, root = build_design(TEXT % size_mb), authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", addresses=("10.5.0.1",)), authority.now())
    with running_rig(tmp_path / "rig", design, ("python3", "valkey-server", "valkey-tools")) as rig:
        rig.install(design, Member("valkey", "a"), make_values(design, root, own))
        rig.write("/etc/users.acl", USERS)
        # On a busy computer the replica may lag, which is not the subject here.
        start_server(rig, "primary", "min-replicas-max-lag 60")
        start_server(rig, "replica", "tls-port 6380", "replicaof 10.5.0.1 6379")
        assert holds_within(lambda: "state=online" in ask(rig, "primary", "INFO replication"), 60, 0.2)
        assert holds_within(lambda: ask(rig, "primary", "RPUSH queue job") == "1\n", 10, 0.2)

        page_count = 2 * size_mb * MIB // len(PAGE)
        answers = ask(rig, "primary", *(f"SET page:{number} {PAGE} EX 3600" for number in range(page_count)))
        assert set(answers.splitlines()) == {"OK"}
        assert ask(rig, "primary", "RPUSH queue job", "WAIT 1 30000").split() == ["2", "1"]
        for server in ("primary", "replica"):
            assert size_mb - OWN_MB <= int(ask(rig, server, "DBSIZE")) * len(PAGE) / MIB <= size_mb
        assert "sync_full:1\n" in ask(rig, "primary", "INFO stats")
