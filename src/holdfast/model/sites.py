# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Sites: which one is in charge, and how programs on servers learn it. To a design this module is also text."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

FOLDER = "/run/holdfast-site"
# At most one of these two files exists. With neither, the host does not know yet, and must serve nothing.
IN_CHARGE, STANDBY = f"{FOLDER}/in-charge", f"{FOLDER}/standby"
# A `View` as JSON.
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
MALFORMED = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)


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
class View:
    """What a host knew at a moment: its own term and gate, and the messages of all that it hears, itself included."""

    at: float
    term: Term
    in_charge: bool
    hosts: Mapping[str, Message]

    def reports(self, layer: str, hosts: Iterable[str]) -> dict[str, Report]:
        """Return what those of some hosts report of a layer that are heard."""
        heard = ((name, self.hosts[name].reports) for name in hosts if name in self.hosts)
        return {name: own[layer] for name, own in heard if layer in own}


def read_term(data: Any) -> Term:
    """Return a term from JSON data. Raises one of `MALFORMED`."""
    return Term(int(data["number"]), str(data["site"]), bool(data["lost"]))


def read_report(data: Any) -> Report:
    """Return a report from JSON data. Raises one of `MALFORMED`."""
    writes, fenced, follows = (bool(data[key]) for key in ("writes", "fenced", "follows"))
    position = [int(each) for each in data["position"]]
    rest = float(data["until"]), dict(data["details"]), int(data.get("transactions", 0))
    return Report(int(data["term"]), writes, fenced, follows, position, *rest)


def read_message(data: Any) -> Message:
    """Return a message from JSON data. Raises one of `MALFORMED`."""
    reports = {layer: read_report(each) for layer, each in data["reports"].items()}
    return Message(read_term(data["term"]), bool(data["in_charge"]), reports)


def read_view(text: str) -> View:
    """Return the view that a text holds. Raises one of `MALFORMED`."""
    data = json.loads(text)
    hosts = {name: read_message(each) for name, each in data["hosts"].items()}
    return View(data["at"], read_term(data["term"]), data["in_charge"], hosts)
