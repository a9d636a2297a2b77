"""Build the syslog-ng processes that send a host's logs.

There is one sender process for each log server and each destination of `forward`, so that a dead server does
not delay the lines for the others.
"""

import re
from collections.abc import Iterable
from dataclasses import asdict
from urllib.parse import urlsplit

from holdfast.config.options.destinations import destination_files
from holdfast.config.options.forwarding import ForwardingOptions, LogDestination
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Need
from holdfast.core.contract.hooks.logs import LogIntakeTerms
from holdfast.core.contract.kinds import LogFileTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Unit,
    User,
    escape_marks,
    systemd_unit,
    value_mark,
)
from holdfast.core.contract.templates import render

NAME = "syslogng"
FOLDER = f"/etc/{NAME}"
# Longer lines are truncated. That leaves room for JSON escaping within the 1 MB that log servers accept.
LINE_MAX_BYTES = 300_000
# Loki refuses lines of more than 256 kB.
FORWARDED_LINE_MAX_BYTES = 250_000
# A syslog server may answer a longer message than its limit by closing the connection, which loses the lines behind
# that message too. The usual limit is 64 kB. It applies to the line together with its header.
SYSLOG_LINE_MAX_BYTES, SYSLOG_MESSAGE_MAX_BYTES = 60_000, 64_000


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return all hosts of the cluster, or none if the logs layer has no hosts."""
    return tuple(host.name for host in spec.hosts) if layer.hosts else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare the need for the log servers and any local log files.

    The sender need not start after the servers, because lines wait in the journal until a server accepts them.
    """
    log_files = Need("log-file", scope="here", starts_first=False, optional=True, connects=False)
    # When a log server moves, its old host is no longer a member, but must still reach the new server.
    backfill = Need("log-store", starts_first=False)
    return Declaration(needs=(Need("log-intake", starts_first=False), backfill, log_files))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    destinations = sorted(ForwardingOptions.of(context.layer).forward.items())
    return (
        # The package's own service is masked, because it would copy every line of the journal into files.
        Package("syslog-ng-core", masked=True),
        Package("syslog-ng-mod-http"),
        User(NAME, groups=("systemd-journal", "adm")),
        Directory(FOLDER),
        File(f"{FOLDER}/ca.crt", value_mark("pki/ca.crt")),
        *(part for server in context.bindings_of(LogIntakeTerms) for part in _sender_parts(context, server)),
        *(part for name, destination in destinations for part in _forwarder_parts(context, name, destination)),
    )


def sender_unit(sender: str) -> str:
    """Return the unit of a sender, which is named after a log server's host, or by `forwarder_name`."""
    return f"{NAME}-{sender}.service"


def forwarder_name(destination: str) -> str:
    """Return the name of the sender for an entry of `forward`. No host's name has a dot."""
    return f"forward.{destination}"


def _sender_parts(context: Context, server: Binding[LogIntakeTerms]) -> Iterable[Part]:
    sender, terms = server.host.name, server.offer.terms
    url = f"https://{sender}:{server.offer.port}/"
    text = _render_config(context, "sender.conf.j2", url=url, user=terms.user, password=value_mark(terms.secret))
    # Append a comment that changes whenever the trusted CAs change. The changed file then restarts the sender.
    return _process_parts(sender, text + context.spec.rotation.comment)


def _forwarder_parts(context: Context, name: str, destination: LogDestination) -> Iterable[Part]:
    sender = forwarder_name(name)
    login_file = f"{FOLDER}/{sender}.password" if destination.user else ""
    yield Package("ca-certificates")
    for option, path in destination_files("forward", {name: destination}).items():
        secret = Secret(f"{context.layer.name}/{option.replace('.', '-')}", file=path)
        prefix = f"{escape_marks(destination.user)}:" if option.endswith(".password") else ""
        yield secret
        yield File.private(
            f"{FOLDER}/{option}", prefix + value_mark(secret.name), NAME, sender_unit(sender), Effect.RESTART
        )
    text = _render_config(
        context,
        "forwarder.conf.j2",
        line_max_bytes=SYSLOG_LINE_MAX_BYTES if destination.kind == "syslog" else FORWARDED_LINE_MAX_BYTES,
        syslog_message_max_bytes=SYSLOG_MESSAGE_MAX_BYTES,
        cluster=context.spec.name,
        destination=destination,
        url=urlsplit(destination.url),
        ca_file=f"{FOLDER}/{sender}.ca" if destination.ca else "/etc/ssl/certs/ca-certificates.crt",
        buffer_folder=f"/var/lib/{NAME}/{sender}",
        staging_domains=sorted(staging.domain for staging in context.spec.stagings.values() if staging.domain),
    )
    yield from _process_parts(sender, text, is_forwarder=True, login_file=login_file)


def _render_config(context: Context, template: str, line_max_bytes: int = LINE_MAX_BYTES, **values: object) -> str:
    files = [_log_file_variables(log_file.offer.terms) for log_file in context.bindings_of(LogFileTerms)]
    return render(
        __package__,
        template,
        host=context.host.name,
        folder=FOLDER,
        files=files,
        line_max_bytes=line_max_bytes,
        **values,
    )


def _process_parts(sender: str, text: str, *, is_forwarder: bool = False, login_file: str = "") -> Iterable[Part]:
    unit, config = sender_unit(sender), f"{FOLDER}/{sender}.conf"
    yield File.private(config, text, NAME, unit, Effect.RESTART)
    values = {"name": NAME, "to": sender, "config": config, "is_forwarder": is_forwarder, "login_file": login_file}
    yield systemd_unit(unit, render(__package__, "sender.service.j2", **values))
    # Without --no-caps, syslog-ng drops root's capabilities first, and then cannot read the private configuration.
    yield Unit(unit, verify=("syslog-ng", "--syntax-only", "--no-caps", f"--cfgfile={config}"))


def _log_file_variables(terms: LogFileTerms) -> dict[str, str]:
    """Return the template variables for a log file. ``line`` is its line format in syslog-ng's syntax."""
    # Each {field} in the format becomes the macro ${LOG.field}, where LOG is the name of the log file.
    line = re.sub(r"\{(\w+)\}", lambda match: f"${{{terms.name}.{match.group(1)}}}", terms.text)
    return {**asdict(terms), "line": line}
