"""The user's own certificate and key: which files they are."""

from collections.abc import Mapping
from datetime import datetime

from holdfast.components.nginx.spec import NginxOptions, names_of
from holdfast.model import key_files
from holdfast.model.spec import Finding, Layer, Problem, Spec


def files(layer: Layer) -> Mapping[str, str]:
    """Return the options that name a file of the user, with its path."""
    options = NginxOptions.of(layer)
    own = {"certificate": options.certificate, "key": options.key} if options.certificate else {}
    sections = {"announce": options.announce, "acme_dns": options.acme_dns}
    return own | {f"{name}.key": each.key for name, each in sections.items() if each and each.key}


def examine(spec: Spec, layer: Layer, texts: Mapping[str, str], now: datetime) -> tuple[Problem | Finding, ...]:
    """Return what is wrong with the certificate and the keys, or soon will be."""
    announce, dns = NginxOptions.of(layer).announce, NginxOptions.of(layer).acme_dns
    forms = {"acme_dns.key": key_files.TSIG if dns and dns.server else key_files.ANY}
    if announce:
        forms["announce.key"] = (
            key_files.TSIG if announce.dns else key_files.TOKEN if announce.provider else key_files.ANY
        )
    keys = key_files.malformed(layer, texts, forms)
    if "certificate" not in texts:
        return keys
    from holdfast.components.nginx.tls import faults

    return (*keys, *faults(texts, layer, names_of(spec, layer), now))
