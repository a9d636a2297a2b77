"""The probe for whether visitors get a publicly trusted certificate."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.edge.dehydrated.build import CERTIFICATE, FAILURE_FILE, SCHEDULED_SERVICE, SERVICE
from holdfast.engines.edge.dehydrated.readings import read_certificate_status


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that reports which certificate is installed, and why the last renewal failed."""
    collector = host_state(texts={"failure": FAILURE_FILE}, outputs={"link": ("readlink", CERTIFICATE)})
    return (Probe("public", collector, read_certificate_status, units=(SERVICE, SCHEDULED_SERVICE)),)
