"""Two labs whose machines reach each other, as the old and the new cluster of a migration must."""

from collections.abc import Iterator
from contextlib import contextmanager

from holdfast.testing.lab.computer import run
from holdfast.testing.lab.plan import table_name
from tests.support.lab.cluster import LabCluster

# A lab rejects and translates only the connections that the kernel tracks. Its own table is reloaded whenever a
# machine is powered on, so the exception needs a table of its own.
RULES = """
table ip {table} {{
  chain between_labs {{
    type filter hook prerouting priority raw;
    ip saddr {networks} ip daddr {networks} notrack
  }}
}}
"""


@contextmanager
def connected(first: LabCluster, second: LabCluster) -> Iterator[None]:
    """Route all traffic between the networks of two labs, with the machines' own addresses, while the block runs."""
    table = f"{table_name(first.lab.plan.name)}_neighbour"
    networks = f"{{ {first.lab.plan.network}, {second.lab.plan.network} }}"
    run(["nft", "-f", "-"], stdin=RULES.format(table=table, networks=networks))
    try:
        yield
    finally:
        run(["nft", "delete", "table", "ip", table])
