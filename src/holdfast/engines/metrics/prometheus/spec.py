"""Options of the metrics layer (retention and alert receivers), and their validation."""

import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Annotated
from urllib.parse import urlsplit

from pydantic import Field

from holdfast.common.domains import covers
from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import Section, Server, matching
from holdfast.config.options import key_files
from holdfast.config.options.destinations import (
    Destination,
    DestinationName,
    destination_files,
    find_malformed_files,
    find_unencrypted,
)
from holdfast.config.options.mail import IMPLICIT_TLS_PORT, SMTP_PORT, MailRoute, MailService, find_blocked_port
from holdfast.config.options.storage import Days, Word
from holdfast.config.spec import ApplicationOptions, Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.history import MovingLayer
from holdfast.core.contract.hooks.monitoring import MonitoringOptions
from holdfast.core.contract.parts import Secret

Mailbox = Annotated[str, matching(r"[^@\s,]+@[^@\s,]+", "a mail address such as ops@example.org")]
URL_CHANNELS = ("slack", "rocketchat", "teams", "webhook")
# Rocket.Chat's webhooks end with an ID and a token. Those of Slack and Mattermost have other forms.
_ROCKET_CHAT_URL = re.compile(r"/hooks/(\w{17}|[0-9a-f]{24})/[\w%]+\s*$")


class Mail(Section):
    """Alerts by mail. They are sent through the cluster's mail service, unless `server` names another one."""

    to: tuple[Mailbox, ...] = Field(min_length=1, description="Recipients.")
    server: Server = Field(
        default="", description="Mail server as NAME:PORT; if empty, the top-level `mail` is used."
    )
    sender: Mailbox = Field(default="", description="Sender address; required with `server`.")
    user: Word = Field(default="", description="User name for `server`.")
    password: str = Field(default="", description="File with the password, beside the cluster file.")
    tls: bool = Field(default=True, description="Set it to false for a server that offers no TLS and needs no login.")

    def route(self, service: MailService | None) -> MailRoute:
        """Return the server that takes these alerts. Alertmanager insists on TLS or does without: it cannot try."""
        name, _, port = self.server.partition(":")
        endpoint = service.endpoint if service and not self.server else (name, int(port or SMTP_PORT))
        return MailRoute(*endpoint, "required" if self.tls else "never")

    def needs_valid_certificate(self, service: MailService | None) -> bool:
        """Return whether a login, a CA or the port calls for TLS with a certificate that can be verified."""
        if service and not self.server:
            return service.requires_tls
        return bool(self.user) or self.route(service).port == IMPLICIT_TLS_PORT


class Receiver(Section):
    """A receiver of alerts; set exactly one channel. Secret URLs are kept in files beside the cluster file."""

    mail: Mail | None = Field(default=None, description="Send the alerts by mail.")
    slack: str = Field(default="", description="File with the URL of an incoming webhook of Slack or Mattermost.")
    rocketchat: str = Field(default="", description="File with the URL of an incoming webhook of Rocket.Chat.")
    teams: str = Field(default="", description="File with the URL of a Microsoft Teams workflow.")
    webhook: str = Field(
        default="", description="File with any other URL, which receives JSON in Alertmanager's webhook format."
    )
    releases: bool = Field(default=False, description="Whether it is also told of releases and rollbacks.")


class MetricsOptions(MonitoringOptions):
    """Options of the layer."""

    keep: Days = Field(default="30d", description="Retention: how long metrics are kept.")
    alerts: tuple[Receiver, ...] = Field(default=(), description="Receivers of alerts.")
    heartbeat: str = Field(
        default="",
        description="File with a URL to call every minute. Use a service that alerts you when the calls stop, such "
        "as healthchecks.io.",
    )
    remote_write: dict[DestinationName, Destination] = Field(
        default_factory=dict, description="Other services that get all metrics, by name."
    )

    @property
    def has_alert_receiver(self) -> bool:
        """Whether the cluster file names a receiver."""
        return bool(self.alerts)

    @property
    def has_heartbeat(self) -> bool:
        """Whether the cluster file names a heartbeat URL."""
        return bool(self.heartbeat)


def user_files(layer: Layer) -> Mapping[str, str]:
    """Return the user's files with URLs and passwords, keyed by their option, such as ``alerts.0.slack``."""
    options = MetricsOptions.of(layer)
    paths = {"heartbeat": options.heartbeat}
    for index, receiver in enumerate(options.alerts):
        paths |= {f"alerts.{index}.{kind}": getattr(receiver, kind) for kind in URL_CHANNELS}
        paths |= {f"alerts.{index}.mail.password": receiver.mail.password} if receiver.mail else {}
    return {option: path for option, path in paths.items() if path}


def all_user_files(layer: Layer) -> Mapping[str, str]:
    """Return the `user_files`, and the files of `remote_write`."""
    return {**user_files(layer), **destination_files("remote_write", MetricsOptions.of(layer).remote_write)}


def check_all_files(
    spec: Spec, layer: Layer, texts: Mapping[str, str], now: datetime
) -> tuple[Problem | Finding, ...]:
    """Check the contents of `all_user_files`."""
    alert_texts = {option: texts[option] for option in user_files(layer)}
    other_texts = {option: text for option, text in texts.items() if option not in alert_texts}
    return (*check_file_contents(spec, layer, alert_texts, now), *find_malformed_files(layer, other_texts))


def mail_service_secrets(spec: Spec, layer: Layer) -> Mapping[str, Secret]:
    """Return the secret files of the cluster's mail service, keyed by the name of their option.

    The result is empty unless a receiver sends mail through that service.
    """
    is_used = any(receiver.mail and not receiver.mail.server for receiver in MetricsOptions.of(layer).alerts)
    return spec.mail.secrets if spec.mail and is_used else {}


def mail_routes(context: Context) -> tuple[MailRoute, ...]:
    """Return the mail servers to which a member sends alerts."""
    if context.host.name not in server_hosts(context.spec, context.layer):
        return ()
    receivers = MetricsOptions.of(context.layer).alerts
    return tuple(receiver.mail.route(context.spec.mail) for receiver in receivers if receiver.mail)


def server_hosts(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the two hosts that run Prometheus. Each stores all metrics and sends alerts on its own.

    During a move the old ones run too, so that no alert or sample is missed, and the new ones learn the silences.
    """
    old_hosts = layer.old_hosts if isinstance(layer, MovingLayer) else ()
    site_hosts = {host.name for host in spec.hosts}
    return tuple(sorted({*spec.choose_pair(layer.hosts), *site_hosts.intersection(old_hosts)}))


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return all hosts of the cluster, because each runs an exporter; none if the layer has no hosts."""
    return tuple(host.name for host in spec.hosts) if layer.hosts else ()


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield a problem for a receiver without exactly one channel, or with incomplete mail settings."""
    yield from _check_urls(spec, layer)
    for index, receiver in enumerate(MetricsOptions.of(layer).alerts):
        path = ("layers", layer.name, "alerts", index)
        channels = [name for name in ("mail", *URL_CHANNELS) if getattr(receiver, name)]
        if len(channels) != 1:
            message = "a receiver needs exactly one of `mail`, `slack`, `rocketchat`, `teams` and `webhook`"
            yield Problem(path, message, "write each as a separate item")
        if receiver.mail and bool(receiver.mail.user) != bool(receiver.mail.password):
            yield Problem((*path, "mail"), "`user` and `password` must be given together", "give both or none")
        if receiver.mail and receiver.mail.server and not receiver.mail.sender:
            yield Problem((*path, "mail"), "`server` requires `sender`", "add `sender: holdfast@example.org`")
        if receiver.mail and not receiver.mail.server and (receiver.mail.user or not spec.mail):
            hint = "add `server`" if receiver.mail.user else "name your mail service under the top-level key `mail`"
            yield Problem((*path, "mail"), "there is no server to send this mail", hint)
        if receiver.mail and not receiver.mail.tls and receiver.mail.needs_valid_certificate(spec.mail):
            yield Problem((*path, "mail", "tls"), "a login, a `ca` and port 465 need TLS", "remove `tls: false`")


def _check_urls(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield a problem for each named URL that the cluster's edge does not serve."""
    applications = spec.of_kind("app") if spec.of_kind("edge") else ()
    takes_any_name = len(applications) == 1 and not ApplicationOptions.of(applications[0]).domains
    for index, url_check in enumerate(MetricsOptions.of(layer).checks):
        path, url = ("layers", layer.name, "checks", index, "url"), urlsplit(url_check.url)
        if not applications:
            yield Problem(path, "there is no application behind an edge that could be checked", "remove `checks`")
        elif ":" in url.netloc or not url.netloc:
            yield Problem(path, "this URL has a port, or no domain", "write it as https://DOMAIN/PATH")
        elif not takes_any_name and not covers(spec.domains, url.netloc.lower()):
            hint = f"only your own sites can be checked: {', '.join(spec.domains)}"
            yield Problem(path, f"no application has the domain {url.netloc}", hint)


def check_file_contents(
    spec: Spec, layer: Layer, texts: Mapping[str, str], _now: datetime
) -> tuple[Problem | Finding, ...]:
    """Refuse URL files that contain no URL; otherwise report malformed files and unsafe URLs.

    ``texts`` holds the contents of the `user_files`, keyed by their option.
    """
    expected_formats = {
        option: key_files.PASSWORD if option.endswith("password") else key_files.TOKEN for option in texts
    }
    problems = []
    for option, text in texts.items():
        path = ("layers", layer.name, *(int(key) if key.isdigit() else key for key in option.split(".")))
        if not option.endswith("password") and not text.strip().startswith(("https://", "http://")):
            hint = "write the URL into it, as one line that begins with https://"
            problems.append(Problem(path, "this file contains no URL", hint))
        elif option.endswith("slack") and _ROCKET_CHAT_URL.search(text):
            message = "this is a URL of Rocket.Chat, where every alert would repeat without end"
            problems.append(Problem(path, message, "write `rocketchat` instead of `slack`"))
    if problems:
        return tuple(problems)
    return (*key_files.find_malformed_files(layer, texts, expected_formats), *_find_unsafe_urls(spec, layer, texts))


def _find_unsafe_urls(spec: Spec, layer: Layer, texts: Mapping[str, str]) -> Iterator[Finding]:
    """Report unencrypted URLs, and a heartbeat URL inside the cluster. URLs are secret, so they are never quoted."""
    loopback = {"localhost", "127.0.0.1"}
    cluster_addresses = {*loopback, spec.edge.vip, *spec.domains}
    cluster_addresses |= {name for host in spec.hosts for name in (host.name, host.address, host.public)}
    for option, text in texts.items():
        if url := re.match(r"\s*(?P<scheme>https?)://([^/]*@)?(?P<host>[^/:?\s]+)", text):
            option_path = f"layers.{layer.name}.{option}"
            if option == "heartbeat" and url["host"] in cluster_addresses:
                yield Finding(
                    "this URL is in the cluster, so it would fail together with the cluster",
                    option_path,
                    "use an external service",
                )
            elif url["scheme"] == "http" and url["host"] not in loopback:
                message = "this URL is not encrypted: an eavesdropper can read it, and send forged messages"
                yield Finding(message, option_path, "use https://")
            if url["host"].startswith("ntfy.") and not re.search(r"[?&](template|tpl)=", text):
                yield Finding("ntfy would show raw JSON", option_path, "add template=alertmanager to the URL's query")


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Yield a finding if some failure could occur without anybody being notified, or metrics travel in clear."""
    options = MetricsOptions.of(layer)
    yield from find_unencrypted(layer, "remote_write", options.remote_write)
    for index, receiver in enumerate(options.alerts):
        if receiver.mail and receiver.mail.server:
            option_path = f"layers.{layer.name}.alerts.{index}.mail.server"
            yield from find_blocked_port(spec.edge.announce, receiver.mail.route(None).port, option_path)
    if len(layer.hosts) == 1 and len(spec.hosts) > 1 and options.alerts and not options.heartbeat:
        message = f"only {layer.hosts[0]} sends alerts: nobody is notified when it dies"
        yield Finding(message, f"layers.{layer.name}.hosts", "name two hosts")
    elif layer.hosts and not options.alerts:
        option_path = f"layers.{layer.name}.alerts"
        yield Finding(
            "nobody is notified when something is wrong", option_path, "add `alerts` with `mail`, `slack` or `teams`"
        )
    elif layer.hosts and not options.heartbeat:
        message = "when all servers that send alerts are down, nobody is notified"
        yield Finding(
            message, f"layers.{layer.name}", "set `heartbeat` to a file with an external URL", severity=Severity.LOW
        )
