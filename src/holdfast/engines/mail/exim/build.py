"""The mail relay of one host: its socket, its queue runner, and a sendmail that needs no privileges."""

import json
from collections.abc import Iterator
from functools import partial

from holdfast.config.options.mail import IMPLICIT_TLS_PORT, SMTP_PORT, MailRoute, MailService, MailTerms
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Offer
from holdfast.core.contract.hooks.live_import import opened_file
from holdfast.core.contract.parts import (
    Effect,
    File,
    Link,
    Package,
    Part,
    Step,
    Unit,
    escape_marks,
    running_unit,
    systemd_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import MANAGED_HEADER, render
from holdfast.engines.mail.queue import HOST_ITSELF, LIMITS_FILE, LOCK_NAME, MAX_MAILS, MAX_MIB
from holdfast.engines.mail.senders import PROGRAM, mail_mode_of, sender_domains

USER, BINARY, SPOOL, FOLDER = "Debian-exim", "/usr/sbin/exim4", "/var/spool/exim4", "/etc/exim4"
RELAY, QUEUE_RUNNER = "holdfast-mail", "holdfast-mail-queue"
ADMISSION_SCRIPT, SENDMAIL = f"{LIBRARY}/mail-admit", f"{LIBRARY}/sendmail"
ALLOWANCE_PROGRAM = f"{LIBRARY}/mail-allowance"
# The paths at which programs expect sendmail.
SENDMAIL_PATHS = ("/usr/sbin/sendmail", "/usr/lib/sendmail")

# Renders a template with the values that are the same in every cluster.
_render = partial(
    render, __package__, user=USER, binary=BINARY, spool=SPOOL, relay=RELAY, program=PROGRAM, port=SMTP_PORT
)


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the hosts that need a relay: those with a staging copy, or with an application that uses mail.

    A staging copy is a test instance of an application. Mail is either sent or *caught*: caught mail stays in a
    queue, where the operator can read it.
    """
    hosts = {host for layer in spec.layers.values() if mail_mode_of(spec, layer) for host in layer.hosts}
    hosts |= {staging.host for name, staging in spec.stagings.items() if staging.host in spec.layers[name].hosts}
    return tuple(hosts)


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Offer SMTP to the applications on the same host."""
    return Declaration(offers=(Offer(MailTerms(), SMTP_PORT),))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    service, relay = context.spec.mail, f"{RELAY}.service"
    return (
        Package("exim4-daemon-light", relay),
        *map(Package, ("ca-certificates", "iproute2", "msmtp", "python3")),
        *_privilege_removal_steps(),
        *(_account_parts(service) if service else ()),
        File(f"{FOLDER}/sender-domains", _render_sender_table(context.spec)),
        File(LIMITS_FILE, _render_limits(context.spec)),
        launcher_file(ALLOWANCE_PROGRAM, "exim allowance"),
        File(f"{FOLDER}/exim4.conf", _render_configuration(context), unit=relay, effect=Effect.RESTART),
        # Exim runs this script for each mail, so adding or removing an application needs no restart.
        File(ADMISSION_SCRIPT, _render_admission_script(context), mode=0o755),
        File(SENDMAIL, _render("sendmail.sh.j2"), mode=0o755),
        *(Link(path, SENDMAIL) for path in SENDMAIL_PATHS),
        launcher_file(PROGRAM, "exim queues"),
        Unit("exim4.service", running=False),
        Unit("exim4-base.timer", running=False),
        *running_unit(f"{RELAY}.socket", _render("relay.socket.j2")),
        systemd_unit(relay, _render("relay.service.j2")),
        Unit(relay, verify=(BINARY, "-bV")),
        File(f"/etc/systemd/system/{QUEUE_RUNNER}.service", _render("runner.service.j2")),
        *running_unit(f"{QUEUE_RUNNER}.timer", _render("runner.timer.j2")),
    )


def mail_routes(context: Context) -> tuple[MailRoute, ...]:
    """Return the mail service, if there is one."""
    service = context.spec.mail
    return (MailRoute(*service.endpoint, "required" if service.requires_tls else "if offered"),) if service else ()


def _privilege_removal_steps() -> Iterator[Step]:
    """Yield the steps that remove Exim's setuid bit and divert its sendmail. Both survive package updates."""
    override = ("dpkg-statoverride", "--force-statoverride-add", "--update", "--add", "root", "root", "0755", BINARY)
    yield Step("remove Exim's setuid bit", override, ("test", "!", "-u", BINARY), needs_only_packages=True)
    for path in SENDMAIL_PATHS:
        divert = ("dpkg-divert", "--quiet", "--local", "--rename", "--add", path)
        yield Step(f"move Exim's {path} aside", divert, ("test", "-L", f"{path}.distrib"), needs_only_packages=True)


def _account_parts(service: MailService) -> Iterator[Part]:
    """Yield the credentials and the CA for the mail service. Exim reads them for each delivery."""
    if service.user:
        yield File.private(f"{FOLDER}/service.user", escape_marks(service.user), USER)
    for option, secret in service.secrets.items():
        yield secret
        yield File.private(f"{FOLDER}/service.{option}", value_mark(secret.name), USER)


def _render_configuration(context: Context) -> str:
    service = context.spec.mail
    _, service_port = service.endpoint if service else ("", None)
    text = _render(
        "exim4.conf.j2",
        host=context.host,
        service=service,
        implicit_tls=service_port == IMPLICIT_TLS_PORT,
        admit=ADMISSION_SCRIPT,
        allowance=ALLOWANCE_PROGRAM,
        lock_name=LOCK_NAME.format(application="$acl_m_app"),
        folder=FOLDER,
        host_itself=HOST_ITSELF,
    )
    return escape_marks(text)


def _render_limits(spec: Spec) -> str:
    """Return each sender's hourly limit. The held mail of an application that is not listed stays held."""
    senders = (name for name, layer in spec.layers.items() if mail_mode_of(spec, layer) == "send")
    return json.dumps(dict.fromkeys(senders, spec.mail.per_hour) if spec.mail else {}, sort_keys=True) + "\n"


def _render_sender_table(spec: Spec) -> str:
    """Return the table of each queue's allowed From domains. Exim reads it for each delivery."""
    rows = {layer.name: sender_domains(spec, layer) for layer in spec.of_kind("app")}
    rows[HOST_ITSELF] = spec.mail.domains if spec.mail else ()
    return MANAGED_HEADER + "".join(
        f"send.{name}: {':'.join(domains)}\n" for name, domains in rows.items() if domains
    )


def _render_admission_script(context: Context) -> str:
    """Return the script that identifies the application behind a connection."""
    # Each application runs as its own system user. Select those that the firewall lets connect to the relay.
    users = (rule.untrusted for rule in context.egress.allowed if MailTerms.kind in rule.untrusted.allowed_kinds)
    modes = {name: mail_mode_of(context.spec, layer) for name, layer in context.spec.layers.items()}
    # A staging copy is not a layer in the cluster file; its mail is caught.
    senders = [(user, modes.get(user.layer, "catch")) for user in users]
    # `HOST_ITSELF` is the sender name for root's own mail.
    host_itself = HOST_ITSELF if context.spec.mail else ""
    # While an application is being imported from its old server, its mail is refused until `opened_file` exists.
    gates = {name: opened_file(live_import) for name, live_import in sorted(context.spec.live_imports.items())}
    return _render(
        "admit.sh.j2", senders=senders, host_itself=host_itself, gates=gates, max_mails=MAX_MAILS, max_mib=MAX_MIB
    )
