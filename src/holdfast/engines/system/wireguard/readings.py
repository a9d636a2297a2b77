"""Interpret the output of the tunnel's probe."""

import json

from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.warnings import Code

# WireGuard repeats the handshake every two minutes, and drops a session whose handshake is three minutes old.
SESSION_LIFETIME_S = 180


def read_tunnel(output: Output, port: int) -> Reading:
    """Return the tunnel's health, given the output of `wireguard-tunnel status`.

    A peer without a recent handshake causes only a warning, because the fault may be on the peer's side.
    """
    if output.exit_code:
        return Reading(State.DOWN, reason=f"the tunnel {output.no_answer_message}")
    status = json.loads(output.stdout)
    if status["differs"]:
        return Reading(State.DEGRADED, reason=status["differs"])
    silent_peers = [
        name for name, age_s in status["handshakes"].items() if age_s is None or age_s > SESSION_LIFETIME_S
    ]
    warning = f"no handshake with {', '.join(silent_peers)}: the peer is down, or a firewall blocks {port}/udp"
    return Reading(State.OK, warnings={Code.TUNNEL_PEER_SILENT: warning} if silent_peers else {})
