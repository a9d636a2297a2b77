"""List and validate the files that the user supplies: the certificate, keys, password files and waiting page."""

from collections.abc import Mapping
from datetime import datetime
from itertools import chain

from holdfast.common.finding import Finding
from holdfast.config.options import key_files
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.engines.edge.nginx.access import check_password_file
from holdfast.engines.edge.nginx.spec import NginxOptions, certificate_names

# The balancer sends the page from one buffer.
MAX_WAITING_PAGE_BYTES = 64_000


def user_files(layer: Layer) -> Mapping[str, str]:
    """Return the paths of the user's files, by the option that names them."""
    options = NginxOptions.of(layer)
    tls_files = {"certificate": options.certificate, "key": options.key} if options.certificate else {}
    sections = {"announce": options.announce, "acme_dns": options.acme_dns, "acme_account": options.acme_account}
    keys = {f"{name}.key": section.key for name, section in sections.items() if section and section.key}
    passwords = {f"passwords.{place}": path for place, path in options.password_files.items()}
    return tls_files | keys | passwords | ({"waiting_page": options.waiting_page} if options.waiting_page else {})


def check_user_files(
    spec: Spec, layer: Layer, texts: Mapping[str, str], now: datetime
) -> tuple[Problem | Finding, ...]:
    """Return current and upcoming problems with the certificate and the keys.

    ``texts`` maps each option that names a file to that file's contents.
    """
    options = NginxOptions.of(layer)
    announce, acme_dns = options.announce, options.acme_dns
    # Updating a DNS server takes a TSIG key, and a provider's API takes a token. A custom command may use any format.
    key_formats = {"acme_dns.key": key_files.TSIG if acme_dns and acme_dns.server else key_files.ANY}
    key_formats["acme_account.key"] = key_files.TOKEN
    if announce and announce.dns:
        key_formats["announce.key"] = key_files.TSIG
    elif announce:
        key_formats["announce.key"] = key_files.TOKEN if announce.provider else key_files.ANY
    key_problems = key_files.find_malformed_files(layer, texts, key_formats)
    password_problems = (
        check_password_file(layer, place, texts[f"passwords.{place}"]) for place in options.password_files
    )
    problems: tuple[Problem | Finding, ...] = (*key_problems, *chain(*password_problems))
    if len(texts.get("waiting_page", "").encode()) > MAX_WAITING_PAGE_BYTES:
        message = f"the waiting page is larger than {MAX_WAITING_PAGE_BYTES // 1000} kB"
        hint = "make its pictures smaller, or load them from another site"
        problems += (Problem(("layers", layer.name, "waiting_page"), message, hint),)
    if "certificate" not in texts:
        return problems
    # `tls` is imported only when needed, because the cryptography library takes 100 ms to load.
    from holdfast.engines.edge.nginx.tls import check_certificate

    return (*problems, *check_certificate(texts, layer, certificate_names(spec, layer), now))
