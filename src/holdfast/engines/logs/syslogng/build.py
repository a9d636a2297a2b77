"""Build the syslog-ng processes that send a host's logs.

There is one sender process for each log server, so that a dead server does not delay the lines for the others.
"""

import re
from collections.abc import Iterable
from dataclasses import asdict

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Need
from holdfast.core.contract.hooks.logs import LogIntakeTerms
from holdfast.core.contract.kinds import LogFileTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, User, systemd_unit, value_mark
from holdfast.core.contract.templates import render

NAME = "syslogng"
FOLDER = f"/etc/{NAME}"
# Longer lines are truncated. That leaves room for JSON escaping within the 1 MB that log servers accept.
LINE_MAX_BYTES = 300_000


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
    return (
        # The package's own service is masked, because it would copy every line of the journal into files.
        Package("syslog-ng-core", masked=True),
        Package("syslog-ng-mod-http"),
        User(NAME, groups=("systemd-journal", "adm")),
        Directory(FOLDER),
        File(f"{FOLDER}/ca.crt", value_mark("pki/ca.crt")),
        *(part for server in context.bindings_of(LogIntakeTerms) for part in _sender_parts(context, server)),
    )


def sender_unit(server: str) -> str:
    """Return the unit that sends lines to the log server on the host ``server``."""
    return f"{NAME}-{server}.service"


def _sender_parts(context: Context, server: Binding[LogIntakeTerms]) -> Iterable[Part]:
    server_name, terms = server.host.name, server.offer.terms
    unit = sender_unit(server_name)
    config = f"{FOLDER}/{server_name}.conf"
    text = render(
        __package__,
        "sender.conf.j2",
        host=context.host.name,
        url=f"https://{server_name}:{server.offer.port}/",
        user=terms.user,
        password=value_mark(terms.secret),
        folder=FOLDER,
        files=[_log_file_variables(log_file.offer.terms) for log_file in context.bindings_of(LogFileTerms)],
        line_max_bytes=LINE_MAX_BYTES,
    )
    # Append a comment that changes whenever the trusted CAs change. The changed file then restarts the sender.
    text += context.spec.rotation.comment
    yield File.private(config, text, NAME, unit, Effect.RESTART)
    service = render(__package__, "sender.service.j2", name=NAME, to=server_name, config=config)
    yield systemd_unit(unit, service)
    # Without --no-caps, syslog-ng drops root's capabilities first, and then cannot read the private configuration.
    yield Unit(unit, verify=("syslog-ng", "--syntax-only", "--no-caps", f"--cfgfile={config}"))


def _log_file_variables(terms: LogFileTerms) -> dict[str, str]:
    """Return the template variables for a log file. ``line`` is its line format in syslog-ng's syntax."""
    # Each {field} in the format becomes the macro ${LOG.field}, where LOG is the name of the log file.
    line = re.sub(r"\{(\w+)\}", lambda match: f"${{{terms.name}.{match.group(1)}}}", terms.text)
    return {**asdict(terms), "line": line}
