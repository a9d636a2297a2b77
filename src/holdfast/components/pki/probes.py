"""Probe how long a host's certificates remain valid, and whether the host renews them."""

from functools import partial

from holdfast.components.pki.build import CA_FILE, CERTIFICATES_DIR, SERVICE, host_certificate
from holdfast.components.pki.readings import read_certificates
from holdfast.model.component import Context
from holdfast.model.probes import Probe, own_collector


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe for the expiry of the host's certificates and of the CA."""
    # Other components hold copies of these certificates, which the probe does not check. An apply renews the copies
    # only once this probe is healthy. If the probe checked them, an expired copy could never be renewed.
    own_file, *purpose_files = (
        f"{CERTIFICATES_DIR}/{host_certificate(context.host, purpose).name}.pem"
        for purpose in ("", *context.identities)
    )
    collector = own_collector(
        __package__, required=(own_file, CA_FILE), optional=purpose_files, failure_file=f"{CERTIFICATES_DIR}/failure"
    )
    reader = partial(read_certificates, authority=CA_FILE, folder=CERTIFICATES_DIR, unit=SERVICE)
    return (Probe("certificates", collector, reader, units=(SERVICE,)),)
