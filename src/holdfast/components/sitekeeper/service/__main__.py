# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""site-tool SETTINGS: keeps the term and this host's gate. site-tool SETTINGS TERM: gives it a new term, as JSON."""

import json
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from holdfast.host import files
from holdfast.model import sites
from holdfast.model.sites import Message, Report, Term, View

from .gate import may_serve
from .peers import REPEAT_S, Peers

# Gone after a boot: then an operator's word is as old as the disk's.
ORDER = Path(sites.FOLDER, "order.json")
KEPT, IN_CHARGE, STANDBY = Path(sites.KEPT), Path(sites.IN_CHARGE), Path(sites.STANDBY)
TICK_S = 0.2


def term_in(path: Path) -> Term | None:
    """Return the term in a file, None without the file."""
    return sites.read_term(json.loads(path.read_text())) if path.exists() else None


def reports(layers: Iterable[str]) -> dict[str, Report]:
    """Return the fresh reports of this host's members."""
    found = {}
    for layer in layers:
        path = Path(sites.REPORTS, layer, "report.json")
        with suppress(OSError, *sites.MALFORMED):
            if time.time() - path.stat().st_mtime < sites.FRESH_S:
                found[layer] = sites.read_report(json.loads(path.read_text()))
    return found


def set_flag(path: Path, instead_of: Path, term: Term) -> None:
    """Have one file exist instead of the other, with no moment between. Path units watch them for changes."""
    if not path.exists():
        with suppress(FileNotFoundError):
            files.move(instead_of, path)
        files.replace(path, f"{term.number}\n")
        print(f"{path.name} in term {term.number}")


def run(settings: dict[str, Any]) -> None:
    """Adopt the greatest term that anybody knows, and open or close the gate, for ever."""
    host, site, near, far = (settings[key] for key in ("host", "site", "near", "far"))
    term = term_in(KEPT) or Term(1, settings["sites"][0])
    view = View(0.0, term, IN_CHARGE.exists(), {})
    others = {name: address for name, address in (near | far).items() if name != host}
    peers = Peers(others, settings["port"], settings["tls"], Message(term, view.in_charge, {}))
    while True:
        order, heard = term_in(ORDER), peers.heard()
        known = (order, *(each.term for each in heard.values()))
        term = max([term, *(each for each in known if each and each.site in settings["sites"])])
        if term.site != site:
            # First: a full disk must not keep the gate open.
            set_flag(STANDBY, IN_CHARGE, term)
        if term != view.term or not KEPT.exists():
            files.replace(KEPT, json.dumps(asdict(term)))
        serves = may_serve(term, site, near, far, heard | {host: Message(term, IN_CHARGE.exists(), {})}, order)
        if serves:
            set_flag(IN_CHARGE, STANDBY, term)
        heard[host] = Message(term, serves, reports(settings["layers"]))
        peers.tell(heard[host])
        if heard != view.hosts or abs(time.time() - view.at) > REPEAT_S:
            view = View(time.time(), term, serves, heard)
            files.replace(Path(sites.VIEW), json.dumps(asdict(view)))
        time.sleep(TICK_S)


if __name__ == "__main__":
    if sys.argv[2:]:
        files.replace(ORDER, json.dumps(asdict(sites.read_term(json.loads(sys.argv[2])))))
    else:
        run(json.loads(Path(sys.argv[1]).read_text()))
