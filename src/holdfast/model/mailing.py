"""Which applications have mail, and which ways around the relay are closed to them."""

from holdfast.model.mail import IMPLICIT_TLS_PORT, SMTP_PORT, SUBMISSION_PORT
from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Layer, SiteOptions, Spec

# What steers the relay of a host; `MailTerms` has its commands.
PROGRAM = f"{LIBRARY}/mail"
# Where mail services listen for those whose provider blocks the usual ports.
_OTHER_PORTS = (2465, 2525, 2587)


def mail_of(spec: Spec, layer: Layer) -> str:
    """Return what the relay does with the mail of a layer: send or catch; "" when it takes none."""
    if not isinstance(layer.options, SiteOptions):
        return ""
    return layer.options.mail if spec.mail or layer.options.mail == "catch" else ""


def barred_ports(spec: Spec, layer: Layer) -> tuple[int, ...]:
    """Return the ports of other machines that an application may not connect to.

    Spam would go straight to its victims' servers, and a copy of a site would use the account in its SMTP plugin.
    """
    every = (SMTP_PORT, IMPLICIT_TLS_PORT, SUBMISSION_PORT, *_OTHER_PORTS)
    return {"send": (SMTP_PORT,), "catch": every}.get(mail_of(spec, layer), ())
