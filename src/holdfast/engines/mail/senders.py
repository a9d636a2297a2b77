"""Which applications can send mail, and which ports are blocked so that they cannot bypass the relay."""

from holdfast.config.options.mail import IMPLICIT_TLS_PORT, SMTP_PORT, SUBMISSION_PORT
from holdfast.config.spec import ApplicationOptions, Layer, Spec
from holdfast.core.contract.programs import LIBRARY
from holdfast.core.contract.services import ServiceOptions

# The program that controls the mail relay of a host; `MailTerms` lists its commands.
PROGRAM = f"{LIBRARY}/mail"
# Mail services also listen on these ports, because some hosting providers block the usual ones.
_ALTERNATIVE_PORTS = (2465, 2525, 2587)


def mail_mode_of(spec: Spec, layer: Layer) -> str:
    """Return how the relay handles a layer's mail: "send", "catch" (keep it on the host), or "" (refuse it)."""
    if not isinstance(layer.options, ApplicationOptions):
        return ""
    # Sending needs a mail service, whereas catching does not.
    return layer.options.mail if spec.mail or layer.options.mail == "catch" else ""


def sender_domains(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the domains that an application may use in the From header.

    By default these are the mail service's domains that the application serves. If no other application sends mail,
    the default is all domains of the mail service. Internal services do not count as other applications.
    """
    options = ApplicationOptions.of(layer)
    if options.mail_domains or not spec.mail:
        return options.mail_domains
    others = (other for other in spec.layers.values() if other.name != layer.name)
    other_senders = (other for other in others if mail_mode_of(spec, other) == "send")
    # A layer that has ``clients`` is an internal service.
    if all(ServiceOptions.of(sender).clients for sender in other_senders):
        return spec.mail.domains
    return tuple(
        domain for domain in spec.mail.domains if domain in options.domains or f"www.{domain}" in options.domains
    )


def blocked_mail_ports(spec: Spec, layer: Layer) -> tuple[int, ...]:
    """Return the ports of other machines that an application may not connect to.

    If the application sends mail, port 25 is blocked, so that a hacked application cannot deliver spam directly.
    If its mail is caught, all SMTP ports are blocked, so that a plugin cannot send real mail with its own account.
    """
    smtp_ports = (SMTP_PORT, IMPLICIT_TLS_PORT, SUBMISSION_PORT, *_ALTERNATIVE_PORTS)
    ports_by_mode = {"send": (SMTP_PORT,), "catch": smtp_ports}
    return ports_by_mode.get(mail_mode_of(spec, layer), ())
