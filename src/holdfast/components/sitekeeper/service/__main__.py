"""site-tool SETTINGS: keeps the term and this host's gate. site-tool SETTINGS TERM: gives it a new term, as JSON."""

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

# Gone after a boot: an operator's order then proves no more than the term on disk.
ORDER = Path(site_state.FOLDER, "order.json")
KEPT, VIEW = Path(site_state.KEPT), Path(site_state.VIEW)
IN_CHARGE, STANDBY = Path(site_state.IN_CHARGE), Path(site_state.STANDBY)
TICK_S = 0.2


class Settings(NamedTuple):
    """``sites``: both, the one that starts in charge first. ``near``, ``far``: host → address, here and there."""

    host: str
    site: str
    sites: list[str]
    near: dict[str, str]
    far: dict[str, str]
    layers: list[str]
    port: int
    tls: str


def term_in(path: Path) -> Term | None:
    """Return the term in a file, None without the file. Raises Malformed: a guess could revive an old term."""
    return records.read(Term, path) if path.exists() else None


def set_flag(path: Path, instead_of: Path, term: Term) -> None:
    """Have one file exist instead of the other, with no moment between. Path units watch them for changes."""
    if not path.exists():
        with suppress(FileNotFoundError):
            files.move(instead_of, path)
        files.replace(path, f"{term.number}\n")
        print(f"{path.name} in term {term.number}")


def reconcile(settings: Settings, before: Term, heard: Mapping[str, Message]) -> Message:
    """Adopt the greatest term that anybody knows, open or close the gate, and return what to tell the others."""
    order = term_in(ORDER)
    known = (order, *(each.term for each in heard.values()))
    term = max([before, *(each for each in known if each and each.site in settings.sites)])
    if term.site != settings.site:
        # First: a full disk must not keep the gate open.
        set_flag(STANDBY, IN_CHARGE, term)
    if term != before or not KEPT.exists():
        records.write(KEPT, term)
    everyone = {**heard, settings.host: Message(term, IN_CHARGE.exists(), {})}
    serves = may_serve(term, settings.site, list(settings.near), list(settings.far), everyone, order)
    if serves:
        set_flag(IN_CHARGE, STANDBY, term)
    return Message(term, serves, {layer: own for layer in settings.layers if (own := sites.fresh_report(layer))})


def run(settings: Settings) -> None:
    """Reconcile and publish the view until the unit is stopped."""
    view = SiteView(0.0, term_in(KEPT) or Term(1, settings.sites[0]), IN_CHARGE.exists(), {})
    others = {name: address for name, address in (settings.near | settings.far).items() if name != settings.host}
    gossip = Gossip(others, settings.port, settings.tls, Message(view.term, view.in_charge, {}))
    for _ in polls(FOREVER, TICK_S):
        heard = gossip.heard()
        own = heard[settings.host] = reconcile(settings, view.term, heard)
        gossip.tell(own)
        if heard != view.hosts or abs(time.time() - view.at) > REPEAT_S:
            view = SiteView(time.time(), own.term, own.in_charge, heard)
            records.write(VIEW, view)


if __name__ == "__main__":
    if sys.argv[2:]:
        records.write(ORDER, records.parse(Term, sys.argv[2]))
    else:
        run(records.read(Settings, Path(sys.argv[1])))
