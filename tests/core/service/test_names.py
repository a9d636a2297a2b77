"""Names in ``/etc/hosts``: those of the cluster, and what a machine was called before."""

import pytest

from holdfast.core.service.names import merge_host_lines

CLUSTER = "127.0.0.1 localhost\n::1 localhost ip6-localhost\n# The hosts\n10.0.0.11 a\n10.0.0.12 b\n@@host/names@@\n"


@pytest.mark.parametrize(
    ("former", "own", "wanted"),
    [
        # As Debian's installer and cloud-init leave it.
        (
            "127.0.0.1 localhost\n127.0.1.1 srv17a.example.org srv17a\n",
            "srv17a",
            ["127.0.1.1 srv17a.example.org srv17a"],
        ),
        # No line for the own name: a lab, a container, a name that was changed later.
        ("127.0.0.1 localhost\n", "srv17a", ["127.0.1.1 srv17a"]),
        ("", "srv17a.example.org", ["127.0.1.1 srv17a.example.org srv17a"]),
        # What its owner wrote there stays, but a host's name in the cluster means its real address only.
        (
            "10.9.9.9 erp erp.internal # old\n127.0.1.1 a\n10.1.1.1 b files\n",
            "a",
            ["10.9.9.9 erp erp.internal", "10.1.1.1 files"],
        ),
        ("127.0.0.1 localhost\n", "a", []),
    ],
)
def test_a_machine_keeps_its_own_names(former: str, own: str, wanted: list[str]) -> None:
    assert merge_host_lines(CLUSTER, former, own) == wanted
