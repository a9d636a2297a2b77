"""Probe how long a host's certificates remain valid, and whether the host renews them."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.system.pki.build import CA_FILE, CERTIFICATES_DIR, SERVICE, host_certificate
from holdfast.engines.system.pki.readings import read_certificates


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe for the expiry of the host's certificates and of the CA."""

    def certificate_path(purpose: str) -> str:
        return f"{CERTIFICATES_DIR}/{host_certificate(context.host, purpose).name}.pem"

    # Other components hold copies of these certificates. The probe must not check the copies: `holdfast apply` renews
    # them only after this probe is healthy, so an expired copy would block its own renewal.
    host_file = certificate_path(purpose="")
    purpose_files = [certificate_path(purpose) for purpose in context.identities]
    collector = own_collector(
        __package__, required=(host_file, CA_FILE), optional=purpose_files, failure_file=f"{CERTIFICATES_DIR}/failure"
    )
    reader = partial(read_certificates, authority=CA_FILE, folder=CERTIFICATES_DIR, unit=SERVICE)
    return (Probe("certificates", collector, reader, units=(SERVICE,)),)
