"""Two sites: which one is in charge, and what hosts tell each other about that. See also `host/sites.py`."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

FOLDER = "/run/holdfast-site"
# At most one of these two files exists. With neither, the host does not know yet, and must serve nothing.
IN_CHARGE, STANDBY = f"{FOLDER}/in-charge", f"{FOLDER}/standby"
# A `SiteView` as JSON.
VIEW = f"{FOLDER}/view.json"
# The term as JSON, written when a new one begins.
KEPT = "/var/lib/holdfast-site/term.json"
# Each layer whose data follow writes LAYER/report.json here: a `Report` as JSON.
REPORTS = "/run/holdfast-site-reports"
# What has not been renewed for so long says nothing any more.
FRESH_S = 5.0
# site-gate DELAY_S STOP_S COMMAND… runs a command while this site is in charge.
GATE = "/usr/local/lib/holdfast/site-gate"
# Facts in readings. `BEHIND`, `UNTIL` and `TRANSACTIONS` end with the name of a layer.
TERM, SITE, WRITING, NOT_READY = "term", "site in charge", "layers that write", "not ready"
AWAITED, BEHIND, UNTIL = "layers that do not write", "seconds behind of ", "complete until of "
TRANSACTIONS = "transactions of "


@dataclass(frozen=True, slots=True, order=True)
class Term:
    """A period in which one site is in charge; the greatest one counts. ``lost``: the other site was given up."""

    number: int
    site: str
    lost: bool = False


@dataclass(frozen=True, slots=True)
class Report:
    """What a member says of its data, knowing the term with the number ``term``.

    ``fenced``: it does not write, and cannot begin to by itself. ``follows``: it receives changes. ``position``:
    greater for whoever has more. ``until``: it has all that was written before this moment (Unix time; 0 when
    unknown). ``details``: what only its engine understands. ``transactions``: counts those of applications that
    wrote, and may count others; 0 when unknown.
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
    """What a host tells all others: the greatest term it knows, whether it may serve, and its reports by layer."""

    term: Term
    in_charge: bool
    reports: Mapping[str, Report]


@dataclass(frozen=True, slots=True)
class SiteView:
    """What a host knew at a moment: its own term and gate, and the messages of all that it hears, itself included."""

    at: float
    term: Term
    in_charge: bool
    hosts: Mapping[str, Message]

    def reports(self, layer: str, hosts: Iterable[str]) -> dict[str, Report]:
        """Return what those of some hosts report of a layer that are heard."""
        heard = ((name, self.hosts[name].reports) for name in hosts if name in self.hosts)
        return {name: own[layer] for name, own in heard if layer in own}
