"""Who is told of alerts, and what is not worth a message of its own."""

from typing import Any

from holdfast.components.prometheus.alerts import DIED_LATELY
from holdfast.components.prometheus.spec import MetricsOptions, Receiver
from holdfast.model.mail import IMPLICIT_TLS_PORT, MailService
from holdfast.model.parts import literal

PEOPLE, HEARTBEAT, NOBODY = "people", "heartbeat", "nobody"


def configuration(
    options: MetricsOptions, folder: str, words: str, address: str, service: MailService | None = None
) -> dict[str, Any]:
    """Return the routes of alerts that a host sends.

    ``folder``: of addresses and passwords; ``words``: the file with the texts; ``address``: the host's own.
    ``service``: takes the mail that names no server. Not through the relay: alerts must tell when that is stuck.

    What happens on several hosts within 10 s is one message, and so is its end. What a dead host causes is none.
    """
    people: dict[str, Any] = {"name": PEOPLE}
    for index, each in enumerate(options.alerts):
        kind, settings = _receiver(each, f"{folder}/alerts.{index}", address)
        if service and each.mail and not each.mail.server:
            settings |= _account(service, each.mail.sender, f"{folder}/service")
        people.setdefault(kind, []).append({"send_resolved": True, **settings})
    outside = [{"url_file": f"{folder}/heartbeat", "send_resolved": False}] if options.heartbeat else []
    dead = {"source_matchers": ['alertname="HostDown"']}
    return {
        "templates": [words],
        "route": {
            "receiver": PEOPLE,
            "group_by": ["alertname"],
            "group_wait": "10s",
            "group_interval": "30s",
            "repeat_interval": "24h",
            "routes": [
                {
                    "matchers": ['alertname="Heartbeat"'],
                    "receiver": HEARTBEAT,
                    "group_wait": "0s",
                    "group_interval": "30s",
                    "repeat_interval": "1m",
                },
                {"matchers": [f'alertname="{DIED_LATELY}"'], "receiver": NOBODY},
            ],
        },
        "inhibit_rules": [
            {**dead, "target_matchers": ['alertname!="HostDown"'], "equal": ["host"]},
            {"source_matchers": [f'alertname="{DIED_LATELY}"'], "target_matchers": ['follows="true"']},
        ],
        "receivers": [
            people,
            {"name": HEARTBEAT, **({"webhook_configs": outside} if outside else {})},
            {"name": NOBODY},
        ],
    }


def _account(service: MailService, sender: str, path: str) -> dict[str, Any]:
    """Return the settings by which mail goes to the cluster's mail service."""
    name, port = service.endpoint
    login = {"auth_username": literal(service.user), "auth_password_file": f"{path}.password"}
    return {
        "from": literal(sender or service.sender),
        "smarthost": f"{name}:{port}",
        "require_tls": bool(service.user or service.ca) and port != IMPLICIT_TLS_PORT,
        **(login if service.user else {}),
        **({"tls_config": {"ca_file": f"{path}.ca"}} if service.ca else {}),
    }


def _receiver(each: Receiver, path: str, address: str) -> tuple[str, dict[str, Any]]:
    """Return how somebody is told, in the engine's words. ``path``: what those of the files begin with."""
    title, text = '{{ template "title" . }}', '{{ template "text" . }}'
    if each.mail:
        login = {"auth_username": literal(each.mail.user), "auth_password_file": f"{path}.mail.password"}
        server = each.mail.server if ":" in each.mail.server else f"{each.mail.server}:25"
        return "email_configs", {
            "to": literal(", ".join(each.mail.to)),
            "from": literal(each.mail.sender),
            "smarthost": server,
            # Many servers refuse the default, "localhost".
            "hello": f"[{address}]",
            **(login if each.mail.user else {}),
            # STARTTLS, that is: at port 465 everything is within TLS from the first byte.
            "require_tls": bool(each.mail.user) and not server.endswith(f":{IMPLICIT_TLS_PORT}"),
            "headers": {"Subject": title},
            "html": "",
            "text": text,
        }
    if each.slack:
        return "slack_configs", {"api_url_file": f"{path}.slack", "title": title, "title_link": "", "text": text}
    if each.teams:
        return "msteamsv2_configs", {"webhook_url_file": f"{path}.teams", "title": title, "text": text}
    return "webhook_configs", {"url_file": f"{path}.webhook"}
