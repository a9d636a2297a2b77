"""Which of two sites is *in charge* (takes the writes), and the messages that hosts exchange about that.

See also `host/sites.py`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.common.stored_keys import stored_keys

FOLDER = "/run/holdfast-site"
# At most one of these two files exists. With neither, the site's role is still unknown and the host must not serve.
IN_CHARGE, STANDBY = f"{FOLDER}/in-charge", f"{FOLDER}/standby"
# The permissions of a shared folder's mount point. Applications can enter it only at the site in charge, and only
# after that site has received all files.
FOLDER_OPEN_MODE, FOLDER_CLOSED_MODE = 0o755, 0o750
# This file holds a `SiteView` as JSON.
VIEW_FILE = f"{FOLDER}/view.json"
# The current term as JSON. The file is written when a new term begins, and survives a reboot.
TERM_FILE = "/var/lib/holdfast-site/term.json"
# Each layer that replicates between the sites writes LAYER/report.json here: a `Report` as JSON.
REPORTS_FOLDER = "/run/holdfast-site-reports"
# Information that has not been refreshed for this long is stale.
FRESH_S = 5.0
# `site-gate DELAY_S STOP_S COMMAND…` runs a command only while this site is in charge.
GATE_PROGRAM = "/usr/local/lib/holdfast/site-gate"
# The keys in `Reading.facts` that describe the two sites.
TERM_FACT, SITE_FACT, WRITING_FACT, NOT_READY_FACT = "term", "site in charge", "layers that write", "not ready"
NOT_WRITING_FACT = "layers that do not write"
# Some facts are reported once for each layer. Their key is one of these prefixes, followed by the layer's name.
BEHIND_PREFIX, COMPLETE_UNTIL_PREFIX = "seconds behind of ", "complete until of "
TRANSACTIONS_PREFIX = "transactions of "


@dataclass(frozen=True, slots=True, order=True)
class Term:
    """A period in which one site is in charge. Of two terms, the one with the higher number is in force.

    ``lost`` is true if the operator declared the other site lost when the term began.
    """

    number: int
    site: str
    lost: bool = False


@stored_keys(accepts_writes="writes", is_following="follows", complete_until="until")
@dataclass(frozen=True, slots=True)
class Report:
    """A member's report on its data.

    - ``term``: the number of the `Term` in which the report was made.
    - ``accepts_writes``: whether the member accepts writes.
    - ``fenced``: whether the member refuses writes, and cannot start to accept them by itself.
    - ``is_following``: whether it receives changes from another member.
    - ``position``: its replication position, which is higher on a member with more data.
    - ``complete_until``: the member has everything that was written before this Unix time; 0 if that is unknown.
    - ``details``: engine-specific data.
    - ``transactions``: a count of the applications' write transactions; 0 if unknown. It may include some
      transactions of other clients.
    """

    term: int
    accepts_writes: bool
    fenced: bool
    is_following: bool
    position: list[int]
    complete_until: float
    details: Mapping[str, Any]
    transactions: int = 0


@dataclass(frozen=True, slots=True)
class Message:
    """A host's message to all others: its highest known term, whether it may serve, and its reports by layer."""

    term: Term
    in_charge: bool
    reports: Mapping[str, Report]


@dataclass(frozen=True, slots=True)
class SiteView:
    """What a host knows at the Unix time ``at``: the term, whether it may serve, and the latest messages.

    ``hosts`` has the message of each reachable host, including this one.
    """

    at: float
    term: Term
    in_charge: bool
    hosts: Mapping[str, Message]

    def reports(self, layer: str, hosts: Iterable[str]) -> dict[str, Report]:
        """Return the reports on ``layer`` by host, for those of ``hosts`` that have sent one."""
        reports_by_host = ((name, self.hosts[name].reports) for name in hosts if name in self.hosts)
        return {name: by_layer[layer] for name, by_layer in reports_by_host if layer in by_layer}
