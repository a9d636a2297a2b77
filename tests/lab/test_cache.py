"""The cache with its real engine: what a restart keeps, and what is done for a sentinel's warnings."""

import pytest

from tests.support.lab.cluster import LabCluster

pytestmark = pytest.mark.lab

# A server of its own with the cluster's users: a transaction is there after a restart, and a stranger has no way in.
# Of two commands: a single one is written down without its transaction.
RESTARTED = """
set -eu
folder=/var/tmp/holdfast-cache
ask() { valkey-cli -s $folder/socket "$@"; }
start() {
    valkey-server --port 0 --unixsocket $folder/socket --dir $folder --appendonly yes --save "" \
        --aclfile $folder/users.acl --daemonize yes > /dev/null
    until ask PING 2>&1 | grep -q NOAUTH; do sleep 0.1; done
}
rm -rf $folder
install -d -m 700 $folder
cp /etc/valkey/users.acl $folder
REDISCLI_AUTH=$(sed -n 's/^user operator on >\\([^ ]*\\).*/\\1/p' $folder/users.acl)
export REDISCLI_AUTH
trap 'ask --user operator --no-auth-warning SHUTDOWN NOSAVE > /dev/null; rm -rf $folder' EXIT
start
printf 'MULTI\\nSET basket full\\nSET purse full\\nEXEC\\n' | ask --user operator --no-auth-warning > /dev/null
ask --user operator --no-auth-warning SHUTDOWN NOSAVE > /dev/null
start
ask --user operator --no-auth-warning GET basket
env -u REDISCLI_AUTH valkey-cli -s $folder/socket GET basket
"""

# Sentinels promote a replica as after the primary's death, and look at it once a second: that may come first.
HANDOVERS = 4
TOLD = "already connected with"


def test_a_restart_keeps_transactions_too(cluster: LabCluster) -> None:
    kept, stranger, *_ = cluster.inside(cluster.hosts[0], "bash", "-c", RESTARTED).splitlines()
    assert kept == "full"
    assert stranger.startswith("NOAUTH")


def told(cluster: LabCluster, host: str) -> int:
    """Return how often the server of a host was told to follow whom it followed by then."""
    return cluster.inside(host, "journalctl", "-u", "valkey-server", "--no-pager").count(TOLD)


def handed_over(cluster: LabCluster) -> bool:
    """Hand the cache over; return whether the third server followed before the sentinels told it."""
    old = cluster.leader("valkey")
    new, third = (host for host in cluster.hosts if host != old)
    before = told(cluster, third)
    cluster.holdfast("switchover", "--layer", "cache", "--to", new, "-y")
    cluster.ready()
    assert cluster.leader("valkey") == new
    return told(cluster, third) > before


@pytest.mark.long
def test_a_replica_follows_a_new_primary_before_the_sentinels_say_so(cluster: LabCluster) -> None:
    assert any(handed_over(cluster) for _ in range(HANDOVERS)), "nobody was told early: is the helper in use?"


def test_a_primary_hangs_up_on_a_replica_that_its_sentinel_misses(cluster: LabCluster) -> None:
    """And one that lives connects again: a false alarm costs a moment."""
    primary = cluster.leader("valkey")
    address = {host.name: host.address for host in cluster.design.spec.hosts}
    replica = address[next(host for host in cluster.hosts if host != primary)]
    look = ("journalctl", "--unit=valkey-server", f"--grep=Connection with replica.*{replica}.* lost", "--quiet")
    before = cluster.inside(primary, *look, check=False).count("\n")
    warning = f"slave {replica}:6379 {replica} 6379 @ cache {address[primary]} 6379"
    cluster.inside(primary, "/usr/local/lib/holdfast/cache-warned", "+sdown", warning)
    assert cluster.inside(primary, *look, check=False).count("\n") == before + 1
    cluster.ready()
    assert cluster.leader("valkey") == primary
