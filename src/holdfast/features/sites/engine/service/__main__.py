"""Track which of two sites is in charge (takes writes), and let this host serve clients only while its own site is.

A *term* is a numbered period in which one site is in charge. The *gate* is the flag file `IN_CHARGE`. Applications
run only while the gate is open, that is, while the file exists.

- site-tool SETTINGS runs the service.
- site-tool SETTINGS TERM gives the service a new term, as JSON, on behalf of an operator.
"""

import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks import site_state
from holdfast.core.contract.hooks.site_state import Message, SiteView, Term
from holdfast.host import files, records, sites
from holdfast.host.waiting import FOREVER, polls

from .gate import may_serve
from .gossip import REPEAT_S, Gossip

# The term that an operator has given this host. A reboot removes the file on purpose: the other site may have taken
# over while this host was down.
OPERATOR_TERM_FILE = Path(site_state.FOLDER, "order.json")
SAVED_TERM_FILE, VIEW_FILE = Path(site_state.TERM_FILE), Path(site_state.VIEW_FILE)
IN_CHARGE, STANDBY = Path(site_state.IN_CHARGE), Path(site_state.STANDBY)
TICK_S = 0.2


@stored_keys(local_addresses="near", remote_addresses="far")
class SitekeeperSettings(NamedTuple):
    """The service's settings.

    - ``sites``: the names of both sites; the first one is in charge initially.
    - ``local_addresses``, ``remote_addresses``: the address of each host at this site, and at the other site.
    - ``layers``: the layers whose data is replicated between the sites.
    - ``tls``: the folder of the certificates.
    """

    host: str
    site: str
    sites: list[str]
    local_addresses: dict[str, str]
    remote_addresses: dict[str, str]
    layers: list[str]
    port: int
    tls: str


def read_term(path: Path) -> Term | None:
    """Return the term in a file; None if the file does not exist.

    Raises MalformedError for a damaged file, because guessing could revive an old term.
    """
    return records.read(Term, path) if path.exists() else None


def set_flag(path: Path, opposite_flag: Path, term: Term) -> None:
    """Create the flag file ``path``, and remove ``opposite_flag`` in the same atomic step.

    The two flags are `IN_CHARGE` and `STANDBY`. systemd path units watch both.
    """
    if not path.exists():
        with suppress(FileNotFoundError):
            files.move(opposite_flag, path)
        files.replace(path, f"{term.number}\n")
        print(f"{path.name} in term {term.number}")


def reconcile(settings: SitekeeperSettings, previous_term: Term, messages: Mapping[str, Message]) -> Message:
    """Adopt the highest known term, open or close the gate, and return this host's message for the others."""
    operator_term = read_term(OPERATOR_TERM_FILE)
    known_terms = (operator_term, *(message.term for message in messages.values()))
    valid_terms = [candidate for candidate in known_terms if candidate and candidate.site in settings.sites]
    term = max([previous_term, *valid_terms])
    if term.site != settings.site:
        # Close the gate before writing the term: a full disk must not keep it open.
        set_flag(STANDBY, IN_CHARGE, term)
    if term != previous_term or not SAVED_TERM_FILE.exists():
        records.write(SAVED_TERM_FILE, term)
    all_messages = {**messages, settings.host: Message(term, in_charge=IN_CHARGE.exists(), reports={})}
    local_hosts, remote_hosts = list(settings.local_addresses), list(settings.remote_addresses)
    is_serving = may_serve(term, settings.site, local_hosts, remote_hosts, all_messages, operator_term)
    if is_serving:
        set_flag(IN_CHARGE, STANDBY, term)
    reports = {layer: report for layer in settings.layers if (report := sites.read_fresh_report(layer))}
    return Message(term, is_serving, reports)


def run(settings: SitekeeperSettings) -> None:
    """Call `reconcile` and write this host's `SiteView` to `VIEW_FILE`, until the unit is stopped."""
    initial_term = read_term(SAVED_TERM_FILE) or Term(number=1, site=settings.sites[0])
    view = SiteView(at=0.0, term=initial_term, in_charge=IN_CHARGE.exists(), hosts={})
    all_addresses = settings.local_addresses | settings.remote_addresses
    peer_addresses = {name: address for name, address in all_addresses.items() if name != settings.host}
    gossip = Gossip(peer_addresses, settings.port, settings.tls, Message(view.term, view.in_charge, reports={}))
    for _ in polls(FOREVER, TICK_S):
        messages = gossip.latest_messages()
        message = reconcile(settings, view.term, messages)
        messages[settings.host] = message
        gossip.broadcast(message)
        if messages != view.hosts or abs(time.time() - view.at) > REPEAT_S:
            view = SiteView(time.time(), message.term, message.in_charge, messages)
            records.write(VIEW_FILE, view)


if __name__ == "__main__":
    if sys.argv[2:]:
        records.write(OPERATOR_TERM_FILE, records.parse(Term, sys.argv[2]))
    else:
        run(records.read(SitekeeperSettings, Path(sys.argv[1])))
