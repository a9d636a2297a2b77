"""The probe for whether visitors get a publicly trusted certificate."""

from holdfast.components.dehydrated.build import CERTIFICATE, FAILURE_FILE, SERVICE
from holdfast.components.dehydrated.readings import read_certificate_status
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command

# The link's target tells which certificate is in use. It is a bare file name for the public certificate, and a path
# with slashes for the certificate from the cluster's own CA.
_PROBE_SCRIPT = f"readlink {CERTIFICATE} | grep -q / && echo own; cat {FAILURE_FILE} 2>/dev/null; true"


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that reports which certificate is installed, and why the last renewal failed."""
    return (Probe("public", command("sh", "-c", _PROBE_SCRIPT), read_certificate_status, units=(SERVICE,)),)
