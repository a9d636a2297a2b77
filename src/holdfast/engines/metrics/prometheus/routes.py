"""Alertmanager's configuration: receivers, routes and inhibition rules."""

from typing import Any

from holdfast.config.options.mail import IMPLICIT_TLS_PORT, MailService
from holdfast.core.contract.parts import escape_marks
from holdfast.engines.metrics.prometheus.alerts import DIED_RECENTLY
from holdfast.engines.metrics.prometheus.spec import Mail, MetricsOptions, Receiver

OPERATORS_RECEIVER, HEARTBEAT_RECEIVER, NULL_RECEIVER = "people", "heartbeat", "nobody"
# News of a release travels as an alert of this name, to a receiver of its own.
RELEASE_ALERT, RELEASES_RECEIVER = "Release", "releases"
_NEWS = "{{ .CommonAnnotations.what }}"


def configuration(
    options: MetricsOptions, folder: str, template_path: str, address: str, mail_service: MailService | None = None
) -> dict[str, Any]:
    """Return the Alertmanager configuration of the host at ``address``.

    ``folder`` holds the files with URLs and passwords. If a receiver names no mail server, its mail goes
    directly to ``mail_service``. This bypasses the cluster's mail relay, because an alert must be able to report that
    the relay is stuck.

    An alert that fires on several hosts within 10 s is sent as one message, and so is its resolution. Alerts that are
    a consequence of a dead host are inhibited.
    """
    operators_receiver: dict[str, Any] = {"name": OPERATORS_RECEIVER}
    releases_receiver: dict[str, Any] = {}
    for index, receiver in enumerate(options.alerts):
        config_key, settings = _receiver_settings(receiver, f"{folder}/alerts.{index}", address)
        if receiver.mail:
            settings |= _mail_server_settings(receiver.mail, mail_service, f"{folder}/service")
        operators_receiver.setdefault(config_key, []).append({"send_resolved": True, **settings})
        if receiver.releases:
            text = {"text": _NEWS} if "text" in settings else {}
            # Slack would show it in red, and notify of a "FIRING" alert.
            text |= {"color": "#808080", "fallback": _NEWS} if receiver.slack else {}
            releases_receiver.setdefault(config_key, []).append({"send_resolved": False, **settings, **text})
    releases_route = {
        "matchers": [f'alertname="{RELEASE_ALERT}"'],
        "receiver": RELEASES_RECEIVER,
        "group_by": ["..."],
        "group_wait": "0s",
    }
    heartbeat_receiver: dict[str, Any] = {"name": HEARTBEAT_RECEIVER}
    if options.heartbeat:
        heartbeat_receiver["webhook_configs"] = [{"url_file": f"{folder}/heartbeat", "send_resolved": False}]
    host_down = {"source_matchers": ['alertname="HostDown"']}
    return {
        "templates": [template_path],
        "route": {
            "receiver": OPERATORS_RECEIVER,
            "group_by": ["alertname"],
            "group_wait": "10s",
            "group_interval": "30s",
            "repeat_interval": "24h",
            "routes": [
                {
                    "matchers": ['alertname="Heartbeat"'],
                    "receiver": HEARTBEAT_RECEIVER,
                    "group_wait": "0s",
                    "group_interval": "30s",
                    # It is checked at each group interval, where "1m" would often be missed by a moment.
                    "repeat_interval": "40s",
                },
                {"matchers": [f'alertname="{DIED_RECENTLY}"'], "receiver": NULL_RECEIVER},
                *([releases_route] if releases_receiver else []),
            ],
        },
        "inhibit_rules": [
            {**host_down, "target_matchers": ['alertname!="HostDown"'], "equal": ["host"]},
            # `rules.py` sets the label follows="true" on the alerts that a dead host may cause on other hosts.
            {"source_matchers": [f'alertname="{DIED_RECENTLY}"'], "target_matchers": ['follows="true"']},
        ],
        "receivers": [
            operators_receiver,
            heartbeat_receiver,
            {"name": NULL_RECEIVER},
            *([{"name": RELEASES_RECEIVER, **releases_receiver}] if releases_receiver else []),
        ],
    }


def _mail_server_settings(mail: Mail, service: MailService | None, path_prefix: str) -> dict[str, Any]:
    """Return how a receiver reaches its mail server. The service's secrets are in files at ``path_prefix``."""
    route = mail.route(service)
    settings: dict[str, Any] = {
        "smarthost": f"{route.server}:{route.port}",
        # This option means STARTTLS. Port 465 uses TLS from the first byte instead.
        "require_tls": mail.tls and route.port != IMPLICIT_TLS_PORT,
    }
    if not mail.needs_valid_certificate(service):
        # As between mail servers: a relay that asks for no login often has a certificate of its own making.
        settings["tls_config"] = {"insecure_skip_verify": True}
    if service and not mail.server:
        settings["from"] = escape_marks(mail.sender or service.sender)
        settings |= _login_settings(service.user, f"{path_prefix}.password")
        settings |= {"tls_config": {"ca_file": f"{path_prefix}.ca"}} if service.ca else {}
    return settings


def _login_settings(user: str, password_file: str) -> dict[str, str]:
    return {"auth_username": escape_marks(user), "auth_password_file": password_file} if user else {}


def _receiver_settings(receiver: Receiver, path_prefix: str, address: str) -> tuple[str, dict[str, Any]]:
    """Return a receiver's configuration key and settings. The paths of its secrets start with ``path_prefix``."""
    title, text = '{{ template "title" . }}', '{{ template "text" . }}'
    if receiver.mail:
        return "email_configs", {
            "to": escape_marks(", ".join(receiver.mail.to)),
            "from": escape_marks(receiver.mail.sender),
            # The name for the SMTP greeting (HELO). Many servers refuse the default, "localhost".
            "hello": f"[{address}]",
            **_login_settings(receiver.mail.user, f"{path_prefix}.mail.password"),
            "headers": {"Subject": title},
            "html": "",
            "text": text,
        }
    if receiver.slack:
        return "slack_configs", {
            "api_url_file": f"{path_prefix}.slack",
            "title": title,
            "title_link": "",
            "text": text,
        }
    if receiver.rocketchat:
        # Rocket.Chat shows the key "text" of any JSON, but its reply counts as an error for `slack_configs`. This
        # receiver reads only the reply's status. `rocketchat_configs` takes no webhook, only a user's access token.
        return "msteams_configs", {"webhook_url_file": f"{path_prefix}.rocketchat", "text": f"*{title}*\n{text}"}
    if receiver.teams:
        return "msteamsv2_configs", {"webhook_url_file": f"{path_prefix}.teams", "title": title, "text": text}
    return "webhook_configs", {"url_file": f"{path_prefix}.webhook"}
