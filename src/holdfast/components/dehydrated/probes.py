"""Whether visitors see a certificate that their browsers know."""

from holdfast.components.dehydrated.build import CERTIFICATE, FAILURE, SERVICE
from holdfast.components.dehydrated.readings import read_public
from holdfast.model.component import Context
from holdfast.model.probes import Probe

# A link to a file beside it leads to the public one.
_ASK = f"readlink {CERTIFICATE} | grep -q / && echo own; cat {FAILURE} 2>/dev/null; true"


def probes(_context: Context) -> tuple[Probe, ...]:
    """Look at what is there, and why it is not another one."""
    return (Probe("public", ("sh", "-c", _ASK), read_public, units=(SERVICE,)),)
