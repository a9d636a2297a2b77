"""Find *exits*: options in a cluster file that would connect a lab (a local test cluster) to an outside service.

An option refers to a service if its type is `Server` or `Destination`, or if it names a file that contains a URL.
A new engine or type of storage is therefore covered without being listed here. Only the edge layer needs rules of
its own, because it uses servers that no option names, such as Let's Encrypt.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from ipaddress import IPv4Address
from typing import get_args
from urllib.parse import urlsplit

from pydantic import BaseModel

from holdfast.config.fields import Server
from holdfast.config.options.announce import LAB_ENDPOINT, Announce
from holdfast.config.options.destinations import Destination
from holdfast.config.spec import Spec
from holdfast.core.registry import registry

_ADDRESS = re.compile(r"\d+(?:\.\d+){3}")
# `Server` is an Annotated type. A field of that type is recognized by this validator in the field's metadata.
_SERVER_VALIDATOR = get_args(Server)[1]


def find_lab_exits(spec: Spec, read: Callable[[str], str], operator_address: str = "") -> Iterator[str]:
    """Yield a message for each option that would reach outside a lab. No message quotes a file's content.

    ``read`` returns the text of a file that the cluster file names. If the lab simulates a cloud provider,
    ``operator_address`` is the address of the operator's computer, which then counts as part of the lab.
    """
    yield from _find_edge_exits(spec)
    lab_hosts = {"localhost", "127.0.0.1", operator_address, *(host.name for host in spec.hosts)} - {""}
    for option, url in _find_services(spec, read):
        server = _host_of(url)
        if server not in lab_hosts and not _is_in_lab(spec, server):
            yield f"{option} would use a real service"


def _find_services(spec: Spec, read: Callable[[str], str]) -> Iterator[tuple[str, str]]:
    """Yield the option and the URL of every service that a cluster file names."""
    yield from _find_servers("mail", spec.mail)
    for layer in spec.layers.values():
        yield from _find_servers(f"layers.{layer.name}", layer.options)
        for option, name in registry()[layer.engine].rules.files(layer).items():
            text = read(name).strip()
            if text.startswith(("http://", "https://")):
                yield f"layers.{layer.name}.{option}", text


def _find_servers(option: str, value: object) -> Iterator[tuple[str, str]]:
    if isinstance(value, Destination):
        yield f"{option}.url", value.url
    elif isinstance(value, BaseModel):
        for name, field in type(value).model_fields.items():
            content = getattr(value, name)
            if content and _SERVER_VALIDATOR in field.metadata:
                # The slashes turn HOST:PORT into a URL without a scheme.
                yield f"{option}.{name}", f"//{content}"
            yield from _find_servers(f"{option}.{name}", content)
    elif isinstance(value, Mapping | tuple):
        items = value.items() if isinstance(value, Mapping) else enumerate(value)
        for key, item in items:
            yield from _find_servers(f"{option}.{key}", item)


def _find_edge_exits(spec: Spec) -> Iterator[str]:
    edge = spec.edge
    if edge.acme and not _is_in_lab(spec, _host_of(edge.acme_server)):
        yield "`acme` would order real certificates"
    if any("key" in registry()[layer.engine].rules.files(layer) for layer in spec.of_kind("edge")):
        yield "`certificate` and `key` would give test machines the real certificate's private key"
    if edge.acme_dns and not _is_in_lab(spec, edge.acme_dns.server or ""):
        yield "`acme_dns` would change real DNS records"
    if edge.announce and not _stays_in_lab(spec, edge.announce):
        yield "`announce` would redirect customers away from the real servers"


def _stays_in_lab(spec: Spec, announce: Announce) -> bool:
    """Return whether the edge's option `announce` contacts only servers in the lab."""
    if not announce.command:
        return _is_in_lab(spec, announce.dns or _host_of(announce.endpoint or ""))
    # Shell commands cannot be analysed reliably, so they are accepted if they contain no HTTPS URL. Commands that
    # receive an API key must also name an address in the lab, because the key may be valid for a real provider.
    text = " ".join(filter(None, (announce.command, announce.is_here, announce.dry_run)))
    if "https://" in text:
        return False
    return not announce.key or any(_is_in_lab(spec, address) for address in _ADDRESS.findall(text))


def _host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _is_in_lab(spec: Spec, server: str) -> bool:
    """Return whether a server is the lab's simulated provider API, or has an address in the lab's network.

    A connection to such an address cannot reach a real server, because the lab's network hides any real network
    with the same range. The floating addresses do not count as being in the lab.
    """
    try:
        address = IPv4Address(server)
    except ValueError:
        return False
    vips = (site.edge.vip for site in spec.by_site)
    is_on_lab_network = any(address in site.network for site in spec.by_site) and server not in vips
    return is_on_lab_network or server == _host_of(LAB_ENDPOINT)
