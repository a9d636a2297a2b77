"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.nginx.spec import BALANCER_S, options_of
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(_spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield how visitors find a working server, and who vouches for the certificate."""
    options = options_of(layer)
    if options.vip:
        way = f"Visitors use the floating address {options.vip}, which one of its servers holds at a time."
        network = "The network lets an address move between servers (VRRP). Most clouds do not."
        provider = "Your provider moves the address when asked. Add the time that it takes to every failover."
        yield Note(Topic.ASSUMPTIONS, provider if options.moved_by_provider else network)
    elif options.balanced:
        way = "Visitors arrive through a load balancer, which you set up at your provider."
        yield Note(
            Topic.ASSUMPTIONS,
            f"The load balancer does not fail, and it drops a dead server within {BALANCER_S:g} s. Set its health "
            "check accordingly: Holdfast neither configures nor tests it.",
        )
    else:
        way = "There is no floating address and no load balancer, so nothing steers visitors away from a dead server."
    yield Note(Topic.ARCHITECTURE, f"The edge is nginx. {way}")
    if options.acme:
        yield Note(Topic.SECURITY, "The certificate for HTTPS renews itself (ACME).")
    elif options.certificate:
        yield Note(Topic.SECURITY, "HTTPS uses your own certificate. You must replace it before it expires.")
    elif options.balanced:
        yield Note(Topic.SECURITY, "The load balancer must hold the public certificate for HTTPS.")
    else:
        yield Note(
            Topic.RISKS,
            "Browsers will warn visitors, because the cluster signs its own certificate. Before going live, set "
            f"acme or certificate in the layer {layer.name}.",
        )
    if options.plain_http == "serve":
        yield Note(Topic.SECURITY, "The site also answers without encryption, on port 80.")
