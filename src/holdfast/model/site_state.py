"""Two sites: which one is in charge, and the messages that hosts exchange about it. See also `host/sites.py`."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

FOLDER = "/run/holdfast-site"
# At most one of these two files exists. With neither, the site's role is still unknown and the host must not serve.
IN_CHARGE, STANDBY = f"{FOLDER}/in-charge", f"{FOLDER}/standby"
# A `SiteView` as JSON.
VIEW = f"{FOLDER}/view.json"
# The term as JSON, written when a new one begins.
KEPT = "/var/lib/holdfast-site/term.json"
# Each layer that replicates between the sites writes LAYER/report.json here: a `Report` as JSON.
REPORTS = "/run/holdfast-site-reports"
# Information that has not been refreshed for this long is stale.
FRESH_S = 5.0
# site-gate DELAY_S STOP_S COMMAND… runs a command while this site is in charge.
GATE = "/usr/local/lib/holdfast/site-gate"
# Facts in readings. `BEHIND`, `UNTIL` and `TRANSACTIONS` end with the name of a layer.
TERM, SITE, WRITING, NOT_READY = "term", "site in charge", "layers that write", "not ready"
AWAITED, BEHIND, UNTIL = "layers that do not write", "seconds behind of ", "complete until of "
TRANSACTIONS = "transactions of "


@dataclass(frozen=True, slots=True, order=True)
class Term:
    """A period in which one site is in charge; the highest term wins. ``lost``: the other site was given up."""

    number: int
    site: str
    lost: bool = False


@dataclass(frozen=True, slots=True)
class Report:
    """A member's report on its data, made during the term with the number ``term``.

    ``fenced``: it does not write, and cannot start to by itself. ``follows``: it receives changes. ``position``:
    higher on the member with more data. ``until``: it has everything written before this Unix time; 0 if unknown.
    ``details``: engine-specific data. ``transactions``: a count of the applications' writing transactions, which may
    include others; 0 if unknown.
    """

    term: int
    writes: bool
    fenced: bool
    follows: bool
    position: list[int]
    until: float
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
    """A host's view at the time ``at``: its term and gate, and the messages of all reachable hosts and itself."""

    at: float
    term: Term
    in_charge: bool
    hosts: Mapping[str, Message]

    def reports(self, layer: str, hosts: Iterable[str]) -> dict[str, Report]:
        """Return the reports on ``layer`` by host, for those of ``hosts`` that have sent one."""
        reports_by_host = ((name, self.hosts[name].reports) for name in hosts if name in self.hosts)
        return {name: by_layer[layer] for name, by_layer in reports_by_host if layer in by_layer}
