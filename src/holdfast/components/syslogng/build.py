"""One small process for each server that keeps lines: a dead one never holds up the others."""

import re
from collections.abc import Iterable
from dataclasses import asdict

from holdfast.model.component import Binding, Context, Declaration, Need
from holdfast.model.parts import Directory, Effect, File, Package, Part, Unit, User, systemd_unit, value
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.templates import render
from holdfast.model.terms import LogFileTerms, LogStoreTerms

NAME = "syslogng"
FOLDER = f"/etc/{NAME}"
# What is longer is cut at its end. Servers take 1 MB, in which a quotation mark counts twice.
LINE_MAX_BYTES = 300_000


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return every host."""
    return tuple(host.name for host in spec.hosts) if layer.hosts else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Lines wait in the journal until a server takes them. What writes files of its own says so."""
    files = Need("log-file", scope="here", first=False, optional=True, flow=False)
    return Declaration(needs=(Need("log-store", first=False), files))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    return (
        # The package's own service would write all lines into files a second time.
        Package("syslog-ng-core", masked=True),
        Package("syslog-ng-mod-http"),
        User(NAME, groups=("systemd-journal", "adm")),
        Directory(FOLDER),
        File(f"{FOLDER}/ca.crt", value("pki/ca.crt")),
        *(part for server in context.bound(LogStoreTerms) for part in _sender(context, server)),
    )


def unit_for(server: str) -> str:
    """Return the unit that sends lines to a host."""
    return f"{NAME}-{server}.service"


def _sender(context: Context, server: Binding[LogStoreTerms]) -> Iterable[Part]:
    to, terms, unit = server.host.name, server.offer.terms, unit_for(server.host.name)
    config = f"{FOLDER}/{to}.conf"
    text = render(
        __package__,
        "sender.conf.j2",
        host=context.host.name,
        url=f"https://{to}:{server.offer.port}{terms.path}",
        user=terms.user,
        password=value(terms.secret),
        folder=FOLDER,
        files=[_file(each.offer.terms) for each in context.bound(LogFileTerms)],
        shown=LINE_MAX_BYTES,
    )
    text += context.spec.rotation.comment
    yield File.private(config, text, NAME, unit, Effect.RESTART)
    service = render(__package__, "sender.service.j2", name=NAME, to=to, config=config)
    yield systemd_unit(unit, service)
    yield Unit(unit, verify=("syslog-ng", "--syntax-only", f"--cfgfile={config}"))


def _file(terms: LogFileTerms) -> dict[str, str]:
    """Return what the template has to know; ``line``: how a line is made of its fields, in this engine's words."""
    line = re.sub(r"\{(\w+)\}", lambda found: f"${{{terms.name}.{found.group(1)}}}", terms.text)
    return {**asdict(terms), "line": line}
