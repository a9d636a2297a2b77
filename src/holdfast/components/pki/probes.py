"""Probe how long a host's certificates remain valid, and whether the host renews them."""

from functools import partial

from holdfast.components.pki.build import AUTHORITY, CERTIFICATES, PROBE, SERVICE
from holdfast.components.pki.readings import read_certificates
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe for the expiry of the host's certificates and of the CA."""
    reader = partial(read_certificates, authority=AUTHORITY, folder=CERTIFICATES, unit=SERVICE)
    return (Probe("certificates", command(PROBE), reader, units=(SERVICE,)),)
