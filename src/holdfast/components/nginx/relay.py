"""With two sites, the edge of the standby passes requests on to the edge of the site in charge."""

from dataclasses import dataclass, replace

from holdfast.model.component import Context, Declaration, Need, Offer
from holdfast.model.site_state import IN_CHARGE, STANDBY
from holdfast.model.terms import RelayTerms

PORT = 7943
PURPOSE = RelayTerms.kind


@dataclass(frozen=True, slots=True)
class Relay:
    """What the template needs. ``edges``: the addresses of the other site's edge hosts."""

    edges: tuple[str, ...]
    port: int = PORT
    certificate: str = "/etc/nginx/tls/relay.crt"
    key: str = "/etc/nginx/tls/relay.key"
    authority: str = "/etc/nginx/tls/relay-ca.crt"
    in_charge: str = IN_CHARGE
    standby: str = STANDBY


def with_relay(declared: Declaration) -> Declaration:
    """Return the declaration of an edge that also talks to the other site: either one may be in charge."""
    return replace(
        declared,
        offers=(*declared.offers, Offer(RelayTerms(), PORT)),
        needs=(*declared.needs, Need(PURPOSE, scope="other site", first=False)),
        identities=(PURPOSE,),
    )


def relay_of(context: Context) -> Relay | None:
    """Return the way to the other site; None when there is only one."""
    edges = tuple(each.host.address for each in context.bound(RelayTerms))
    return Relay(edges) if edges else None
