"""The probe for whether visitors get a publicly trusted certificate."""

from holdfast.components.dehydrated.build import CERTIFICATE, FAILURE_FILE, SERVICE
from holdfast.components.dehydrated.readings import read_certificate_status
from holdfast.model.component import Context
from holdfast.model.probes import Probe, host_state


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that reports which certificate is installed, and why the last renewal failed."""
    collector = host_state(texts={"failure": FAILURE_FILE}, outputs={"link": ("readlink", CERTIFICATE)})
    return (Probe("public", collector, read_certificate_status, units=(SERVICE,)),)
