"""Probe which site a host considers active, and how far the standby site lags behind."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import VIEW_FILE
from holdfast.core.contract.probes import Probe, host_state
from holdfast.features.sites.engine.build import UNIT, replicated_layers
from holdfast.features.sites.engine.readings import read_site


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the host's clock, and the status file in which the host describes both sites."""
    spec = context.spec
    assert spec.other_site
    file_layers = [layer.name for layer in spec.of_kind("files")]
    reader = partial(
        read_site,
        file_layers=file_layers,
        cache_layers=[layer.name for layer in spec.of_kind("cache")],
        site=context.host.site,
        local_layers=replicated_layers(spec),
        remote_layers=replicated_layers(spec.other_site),
    )
    return (Probe("site", host_state(documents={"view": VIEW_FILE}), reader, units=(UNIT,)),)
