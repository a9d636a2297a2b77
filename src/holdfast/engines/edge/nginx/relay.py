"""The relay between two sites: the standby site's edge forwards requests to the site in charge (the active one)."""

from dataclasses import dataclass, replace

from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.hooks.site_state import IN_CHARGE, STANDBY
from holdfast.core.contract.kinds import RelayTerms

PORT = 7943
# The name of the CA and of the certificates with which the edges of the two sites authenticate each other.
PURPOSE = RelayTerms.kind


@dataclass(frozen=True, slots=True)
class Relay:
    """The relay's settings for the template.

    - ``edges``: the addresses of the other site's edge hosts.
    - ``authority``: the certificate of the CA that signs the relays' certificates.
    - ``in_charge``, ``standby``: the marker files that exist while this site has that role.
    """

    edges: tuple[str, ...]
    port: int = PORT
    certificate: str = "/etc/nginx/tls/relay.crt"
    key: str = "/etc/nginx/tls/relay.key"
    authority: str = "/etc/nginx/tls/relay-ca.crt"
    in_charge: str = IN_CHARGE
    standby: str = STANDBY


def with_relay(declaration: Declaration) -> Declaration:
    """Add the relay to an edge's declaration, in both directions: either site may be in charge."""
    return replace(
        declaration,
        offers=(*declaration.offers, Offer(RelayTerms(), PORT)),
        needs=(*declaration.needs, Need(PURPOSE, scope="other site", starts_first=False)),
        identities=(PURPOSE,),
    )


def relay_of(context: Context) -> Relay | None:
    """Return the relay to the other site; None if there is only one site."""
    edges = tuple(binding.host.address for binding in context.bindings_of(RelayTerms))
    return Relay(edges) if edges else None
