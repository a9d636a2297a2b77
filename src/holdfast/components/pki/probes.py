"""How long the certificates of a host are still good, and whether the host renews them."""

from functools import partial

from holdfast.components.pki.build import AUTHORITY, CERTIFICATES, PROBE, SERVICE
from holdfast.components.pki.readings import read_certificates
from holdfast.model.component import Context
from holdfast.model.probes import Probe


def probes(_context: Context) -> tuple[Probe, ...]:
    """When the host's certificate and the authority end."""
    read = partial(read_certificates, authority=AUTHORITY, folder=CERTIFICATES, unit=SERVICE)
    return (Probe("certificates", (PROBE,), read, units=(SERVICE,)),)
