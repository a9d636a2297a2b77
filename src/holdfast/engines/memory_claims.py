"""The claims of a cluster's layers on each host's memory."""

from dataclasses import asdict

from holdfast.config.spec import Spec
from holdfast.core.contract.memory_budget import Claim


def memory_claims(spec: Spec, host: str) -> dict[str, dict[str, object]]:
    """Return the `Claim` of each layer that needs memory on a host, as JSON data by layer name."""
    claims = {
        name: Claim(layer.kind, layer.options.memory_percent(host), layer.options.memory_bytes(host) // 2**20)
        for name, layer in sorted(spec.layers.items())
        if host in layer.hosts
    }
    return {name: asdict(claim) for name, claim in claims.items() if claim.percent or claim.least_mb}
