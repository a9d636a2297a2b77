"""The certificates that identify and authorise a host, and the timer that renews them unattended."""

from holdfast.config.spec import Host
from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import Certificate, File, Package, Part, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render

CA_FILE = "/etc/holdfast/ca.crt"
# The CAs against which the host verifies its renewed certificates.
ALL_CAS_FILE = "/etc/holdfast/authorities.crt"
CERTIFICATES_DIR = "/var/lib/holdfast/certificates"
RENEW_PROGRAM = f"{LIBRARY}/pki-renew"
SERVICE, TIMER = "holdfast-certificates.service", "holdfast-certificates.timer"


def build(context: Context) -> tuple[Part, ...]:
    """Return a host's certificates, the CA files that verify certificates, and the timer for daily renewal."""
    host_certificates = (
        host_certificate(context.host),
        *(host_certificate(context.host, purpose) for purpose in context.identities),
    )
    return (
        Package("openssl"),
        Package("python3"),
        *host_certificates,
        File(CA_FILE, value_mark("pki/ca.crt")),
        File(ALL_CAS_FILE, "".join(value_mark(f"{entry.authority}.crt") for entry in host_certificates)),
        launcher_file(RENEW_PROGRAM, "pki renew"),
        File(f"/etc/systemd/system/{SERVICE}", render(__package__, "renew.service.j2", program=RENEW_PROGRAM)),
        *running_unit(TIMER, render(__package__, "renew.timer.j2", service=SERVICE)),
    )


def host_certificate(host: Host, purpose: str = "") -> Certificate:
    """Return a host's certificate, valid for its name, its address and localhost.

    ``purpose`` names the service that the certificate grants access to; "" if it only identifies the host.
    """
    name = f"pki/{purpose or 'host'}/{host.name}"
    return Certificate(name, host.name, (host.name, "localhost"), (host.address, "127.0.0.1"), purpose)
