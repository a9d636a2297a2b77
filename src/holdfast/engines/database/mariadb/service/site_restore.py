"""Refuse a restore that would break replication between two sites: galera-tool site_restore FACTS SOCKET

SOCKET is the socket of the restored copy: a temporary server that has the restored data.
"""

import sys
from pathlib import Path

from holdfast.host import sites
from holdfast.host.errors import HostError

from .facts import read_facts
from .session import Session
from .site import SiteMember, load_site_member
from .standby import check_restore

SETTINGS = Path("/etc/mysql/site.json")


def main(member: SiteMember) -> None:
    """Raise HostError unless this site could take writes with the restored data, and the other site could follow it.

    The session of ``member`` is connected to the restored copy.
    """
    view = sites.read_view()
    local_reports = view.reports(member.layer, member.local_hosts)
    remote_reports = view.reports(member.layer, member.remote_hosts)
    heartbeat, lineage = member.read_heartbeat_and_lineage()
    if refusal := check_restore(view.term, heartbeat, lineage, local_reports, remote_reports):
        raise HostError(f"{refusal}, or restore with --database or --table. Nothing was changed")


if __name__ == "__main__":
    try:
        main(load_site_member(read_facts(sys.argv[1]), Session(sys.argv[2]), SETTINGS))
    except (HostError, OSError) as error:
        sys.exit(str(error))
