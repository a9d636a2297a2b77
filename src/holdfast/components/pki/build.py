"""What shows who a host is, what it may use, and what renews these certificates while nobody looks."""

from holdfast.model.component import Context
from holdfast.model.parts import Certificate, File, Package, Part, running_unit, value
from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Host
from holdfast.model.templates import program, render

AUTHORITY = "/etc/holdfast/ca.crt"
# Of all certificates that the host renews.
AUTHORITIES = "/etc/holdfast/authorities.crt"
CERTIFICATES = "/var/lib/holdfast/certificates"
PROBE, RENEW = f"{LIBRARY}/pki-probe", f"{LIBRARY}/pki-renew"
SERVICE, TIMER = "holdfast-certificates.service", "holdfast-certificates.timer"


def build(context: Context) -> tuple[Part, ...]:
    """Return the certificates of one host, the public file that clients on it need, and the daily renewal."""
    own = (certificate(context.host), *(certificate(context.host, purpose) for purpose in context.identities))
    # Not those that other components have: they are renewed after a gate that waits for these.
    files = (*(f"{CERTIFICATES}/{each.name}.pem" for each in own), AUTHORITY)
    return (
        Package("openssl"),
        Package("python3"),
        *own,
        File(AUTHORITY, value("pki/ca.crt")),
        File(AUTHORITIES, "".join(value(f"{each.authority}.crt") for each in own)),
        File(PROBE, render(__package__, "probe.sh.j2", files=files, failure=f"{CERTIFICATES}/failure"), mode=0o755),
        File(RENEW, program(__package__, "renew"), mode=0o755),
        File(f"/etc/systemd/system/{SERVICE}", render(__package__, "renew.service.j2", program=RENEW)),
        *running_unit(TIMER, render(__package__, "renew.timer.j2", service=SERVICE)),
    )


def certificate(host: Host, purpose: str = "") -> Certificate:
    """Return the certificate by which a host is known: by name, by address, and from itself."""
    name = f"pki/{purpose or 'host'}/{host.name}"
    return Certificate(name, host.name, (host.name, "localhost"), (host.address, "127.0.0.1"), purpose)
