"""Probes that check whether a host exports its metrics and whether its servers are ready."""

from holdfast.components.prometheus.build import (
    ALERTMANAGER_PORT,
    ALERTMANAGER_UNIT,
    EXPORTER_PORT,
    EXPORTER_UNIT,
    SERVER_PORT,
    SERVER_UNIT,
    TLS,
    TSDB,
)
from holdfast.components.prometheus.readings import read_http_status, read_refusal
from holdfast.components.prometheus.spec import server_hosts
from holdfast.model.component import Context
from holdfast.model.damaged_data import quarantine_probe
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, command

CURL = ("curl", "--silent", "--show-error")
CURL_WITH_CERTIFICATE = (
    *CURL,
    "--cacert",
    f"{TLS}/ca.crt",
    "--cert",
    f"{TLS}/client.crt",
    "--key",
    f"{TLS}/client.key",
)


def probes(context: Context) -> tuple[Probe, ...]:
    """Return probes that request a cheap page from every service on the host."""
    base_url = f"https://{context.host.address}"
    if context.host.name not in server_hosts(context.spec, context.layer):
        # This host has no client certificate for metrics, so the exporter is expected to refuse it.
        argv = (*CURL, "--cacert", "/etc/holdfast/ca.crt", f"{base_url}:{EXPORTER_PORT}/")
        return (Probe("refusal", command(*argv), read_refusal, (EXPORTER_UNIT,), LOCAL_REQUEST_TIMEOUT_S),)
    status_only = ("--output", "/dev/null", "--write-out", "%{http_code}")
    return (
        Probe(
            "exporter",
            command(*CURL_WITH_CERTIFICATE, *status_only, f"{base_url}:{EXPORTER_PORT}/"),
            read_http_status,
            (EXPORTER_UNIT,),
            LOCAL_REQUEST_TIMEOUT_S,
        ),
        Probe(
            "server",
            command(*CURL_WITH_CERTIFICATE, *status_only, f"{base_url}:{SERVER_PORT}/-/ready"),
            read_http_status,
            (SERVER_UNIT,),
            LOCAL_REQUEST_TIMEOUT_S,
        ),
        Probe(
            "alerts",
            command(*CURL_WITH_CERTIFICATE, *status_only, f"{base_url}:{ALERTMANAGER_PORT}/-/ready"),
            read_http_status,
            (ALERTMANAGER_UNIT,),
            LOCAL_REQUEST_TIMEOUT_S,
        ),
        quarantine_probe(TSDB, SERVER_UNIT),
    )
