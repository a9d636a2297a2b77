"""Collect whether this host holds the floating address."""

import json
from collections.abc import Sequence
from pathlib import Path

from holdfast.host import commands
from holdfast.host.collectors import read_text, read_unit_states
from holdfast.host.waiting import FOREVER


def collect(settings_file: str, units: Sequence[str]) -> dict[str, str]:
    """Return the facts that `read_vrrp` describes. ``units`` are those of keepalived and of vip-watch."""
    # Take the address from the installed settings, because the cluster file may name one that is not yet applied.
    settings = json.loads(Path(settings_file).read_text())
    unit_state, watch_state = read_unit_states(*units)
    listing = commands.output(("ip", "-oneline", "-4", "address", "show", "to", f"{settings['vip']}/32"), FOREVER)
    interface = listing.split()[1] if listing.strip() else ""
    # The key "moved_within_s" means that a hosting provider routes the address. Providers advise configuring it
    # permanently on every server, so a host that has the address is not the holder if keepalived says otherwise.
    if "moved_within_s" in settings and read_text(f"{settings['folder']}/holder") == "0":
        interface = ""
    reason = read_text(f"{settings['folder']}/why") or ""
    return {"unit": unit_state, "watch": watch_state, "address": interface, "why": reason}
