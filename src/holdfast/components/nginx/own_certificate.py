"""The user's own certificate and key: which files they are."""

from collections.abc import Mapping
from datetime import datetime

from holdfast.components.nginx.spec import NginxOptions, names_of
from holdfast.model.spec import Finding, Layer, Problem, Spec


def files(layer: Layer) -> Mapping[str, str]:
    """Return the options that name a file of the user, with its path."""
    options = NginxOptions.of(layer)
    own = {"certificate": options.certificate, "key": options.key} if options.certificate else {}
    sections = {"announce": options.announce, "acme_dns": options.acme_dns}
    return own | {f"{name}.key": each.key for name, each in sections.items() if each and each.key}


def examine(spec: Spec, layer: Layer, texts: Mapping[str, str], now: datetime) -> tuple[Problem | Finding, ...]:
    """Return what is wrong with the certificate and its key, or soon will be."""
    if "certificate" not in texts:
        return ()
    from holdfast.components.nginx.tls import faults

    return faults(texts, layer, names_of(spec, layer), now)
