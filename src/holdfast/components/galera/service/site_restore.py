"""Refuse a restore after which the two sites could not continue: galera-tool site_restore FACTS SOCKET

SOCKET is the socket of the restored copy, which runs beside the database.
"""

import sys
from pathlib import Path
from typing import Any

from holdfast.host import records, sites
from holdfast.host.errors import HostError

from .facts import read_facts
from .session import Session
from .site import SiteMember
from .standby import check_restore

SETTINGS = Path("/etc/mysql/site.json")


def main(copy: SiteMember) -> None:
    """Raise HostError unless this site would take writes with the copy's data, and the other one would follow."""
    view = sites.view()
    local_reports, remote_reports = view.reports(copy.layer, copy.near), view.reports(copy.layer, copy.far)
    if refusal := check_restore(view.term, *copy.read_heartbeat_and_lineage(), local_reports, remote_reports):
        raise HostError(f"{refusal}, or restore with --database or --table. Nothing was changed")


if __name__ == "__main__":
    try:
        main(SiteMember(read_facts(sys.argv[1]), Session(sys.argv[2]), **records.read(dict[str, Any], SETTINGS)))
    except (HostError, OSError) as error:
        sys.exit(str(error))
