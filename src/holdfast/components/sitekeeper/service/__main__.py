"""site-tool SETTINGS: maintain the term and this host's gate. site-tool SETTINGS TERM: set a new term (JSON)."""

import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.host import files, records, sites
from holdfast.host.waiting import FOREVER, polls
from holdfast.model import site_state
from holdfast.model.site_state import Message, SiteView, Term

from .gate import may_serve
from .gossip import REPEAT_S, Gossip

# A reboot removes this file, because an operator's order then proves no more than the term on disk.
ORDER = Path(site_state.FOLDER, "order.json")
KEPT, VIEW = Path(site_state.KEPT), Path(site_state.VIEW)
IN_CHARGE, STANDBY = Path(site_state.IN_CHARGE), Path(site_state.STANDBY)
TICK_S = 0.2


class SitekeeperSettings(NamedTuple):
    """The service's settings. ``sites`` names both sites; the first one is in charge initially.

    ``near`` and ``far`` map the hosts of this and the other site to their addresses.
    """

    host: str
    site: str
    sites: list[str]
    near: dict[str, str]
    far: dict[str, str]
    layers: list[str]
    port: int
    tls: str


def read_term(path: Path) -> Term | None:
    """Return the term in a file, None without the file. Raises MalformedError: a guess could revive an old term."""
    return records.read(Term, path) if path.exists() else None


def set_flag(path: Path, instead_of: Path, term: Term) -> None:
    """Atomically replace the flag file ``instead_of`` with ``path``. Path units watch both files."""
    if not path.exists():
        with suppress(FileNotFoundError):
            files.move(instead_of, path)
        files.replace(path, f"{term.number}\n")
        print(f"{path.name} in term {term.number}")


def reconcile(settings: SitekeeperSettings, previous_term: Term, messages: Mapping[str, Message]) -> Message:
    """Adopt the highest known term, open or close the gate, and return this host's message for the others."""
    order = read_term(ORDER)
    known_terms = (order, *(message.term for message in messages.values()))
    term = max(
        [previous_term, *(candidate for candidate in known_terms if candidate and candidate.site in settings.sites)]
    )
    if term.site != settings.site:
        # Close the gate before writing the term: a full disk must not keep it open.
        set_flag(STANDBY, IN_CHARGE, term)
    if term != previous_term or not KEPT.exists():
        records.write(KEPT, term)
    all_messages = {**messages, settings.host: Message(term, IN_CHARGE.exists(), {})}
    serves = may_serve(term, settings.site, list(settings.near), list(settings.far), all_messages, order)
    if serves:
        set_flag(IN_CHARGE, STANDBY, term)
    return Message(
        term, serves, {layer: report for layer in settings.layers if (report := sites.read_fresh_report(layer))}
    )


def run(settings: SitekeeperSettings) -> None:
    """Reconcile and publish the view until the unit is stopped."""
    view = SiteView(0.0, read_term(KEPT) or Term(1, settings.sites[0]), IN_CHARGE.exists(), {})
    others = {name: address for name, address in (settings.near | settings.far).items() if name != settings.host}
    gossip = Gossip(others, settings.port, settings.tls, Message(view.term, view.in_charge, {}))
    for _ in polls(FOREVER, TICK_S):
        messages = gossip.latest_messages()
        message = messages[settings.host] = reconcile(settings, view.term, messages)
        gossip.broadcast(message)
        if messages != view.hosts or abs(time.time() - view.at) > REPEAT_S:
            view = SiteView(time.time(), message.term, message.in_charge, messages)
            records.write(VIEW, view)


if __name__ == "__main__":
    if sys.argv[2:]:
        records.write(ORDER, records.parse(Term, sys.argv[2]))
    else:
        run(records.read(SitekeeperSettings, Path(sys.argv[1])))
