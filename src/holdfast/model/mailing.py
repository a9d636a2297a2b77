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


def sender_domains(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the domains that an application may use in From.

    Unless it names them, these are the mail service's domains that it serves; all of them if no other one sends mail.
    """
    options = SiteOptions.of(layer)
    if options.mail_domains or not spec.mail:
        return options.mail_domains
    is_alone = all(mail_of(spec, other) != "send" for other in spec.layers.values() if other.name != layer.name)
    return tuple(domain for domain in spec.mail.domains if is_alone or {domain, f"www.{domain}"} & {*options.domains})


def barred_ports(spec: Spec, layer: Layer) -> tuple[int, ...]:
    """Return the ports of other machines that an application may not connect to.

    Spam would go straight to its victims' servers, and a copy of a site would use the account in its SMTP plugin.
    """
    every = (SMTP_PORT, IMPLICIT_TLS_PORT, SUBMISSION_PORT, *_OTHER_PORTS)
    return {"send": (SMTP_PORT,), "catch": every}.get(mail_of(spec, layer), ())
