"""requests SETTINGS: judge what customers get, for the alerts and the console.

Every host answers two questions of the *judges*, which are the hosts that run Prometheus: what its access log shows,
and what an examination finds. Each judge puts the answers together as `holdfast status` and `holdfast diagnose` do.
"""

import json
import ssl
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from holdfast.common.text import counted
from holdfast.core.contract.hooks.diagnosis import Lead
from holdfast.core.contract.hooks.traffic import CHECK_RESULTS, Problem, Traffic
from holdfast.core.status.causes import find_causes
from holdfast.core.status.examination import list_urls
from holdfast.core.status.traffic_analysis import assess_logs, list_requests
from holdfast.engines.metrics.prometheus.service.checks import Checker, UrlCheck
from holdfast.engines.metrics.prometheus.service.headroom import HeadroomWatch
from holdfast.engines.metrics.prometheus.service.members import format_sample
from holdfast.engines.metrics.prometheus.service.verdict import (
    INCIDENT_GAP_S,
    Finding,
    Incidents,
    format_figures,
    format_verdict,
    number_incidents,
)
from holdfast.host import commands, files, peers, records
from holdfast.host.probe_runner import load_function
from holdfast.host.waiting import FOREVER, polls

Data = dict[str, Any]

INTERVAL_S, FIRST_CAUSE_WAIT_S = 20.0, 10.0
MIN_EXAMINATION_PAUSE_S, MAX_EXAMINATION_PAUSE_S = 60.0, 900.0
CONNECT_TIMEOUT_S, LOG_TIMEOUT_S, EXAMINATION_TIMEOUT_S = 3.0, 10.0, 45.0
MAX_ANSWER_BYTES = 32 * 2**20


@dataclass(frozen=True, slots=True)
class RequestsSettings:
    """The settings of one host.

    - ``traffic``: the `Call` that reads the access log; empty if the host is no edge.
    - ``hosts``: the address of each host of this site. ``entrances`` are the addresses at which visitors arrive.
    - ``servers``: the hosts of each application that serves on several at once.
    - ``prometheus``: the name and port of a judge's own Prometheus.
    """

    address: str
    port: int
    exporter_port: int
    tls: Path
    textfile: Path
    examine_argv: tuple[str, ...]
    traffic: Mapping[str, Any]
    is_judge: bool
    hosts: Mapping[str, str]
    edges: tuple[str, ...]
    has_other_site: bool
    entrances: tuple[str, ...]
    checks: tuple[UrlCheck, ...]
    servers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    prometheus: str = ""


@dataclass(frozen=True, slots=True)
class Question:
    """A judge asks for the access log, or with ``onset_age_s`` for an examination; see `examine_host`."""

    onset_age_s: float | None = None
    now_s: float = 0.0
    urls: Mapping[str, Sequence[str]] | None = None


def serve(settings: RequestsSettings) -> None:
    """Answer the judges in the background. Only clients with a certificate for metrics are admitted."""
    one_examination = threading.Semaphore()

    def answer(connection: ssl.SSLSocket) -> None:
        question = next(peers.receive(Question, connection, CONNECT_TIMEOUT_S))
        connection.settimeout(LOG_TIMEOUT_S)
        if question.onset_age_s is None:
            connection.sendall(json.dumps(load_function(settings.traffic)()).encode() + b"\n")
            return
        # Two examinations at once would measure each other. They need a process, because they fork.
        with one_examination:
            argv = (*settings.examine_argv, records.to_json(question))
            result = commands.run(argv, EXAMINATION_TIMEOUT_S).as_text()
        if result.exit_code:
            print(f"the examination has failed with exit code {result.exit_code}: {result.stderr[-500:]}")
        connection.sendall(b"{}\n" if result.exit_code else result.stdout.encode())

    server = peers.TlsServer(settings.tls, answer, CONNECT_TIMEOUT_S, client_ca="clients.crt")
    server.listen((settings.address, settings.port))


class Judge:
    """Judges the requests, and has the hosts examined in the background while customers are harmed."""

    def __init__(self, settings: RequestsSettings) -> None:
        self._settings = settings
        self._checker = Checker(settings.checks, settings.entrances)
        self.headroom = HeadroomWatch(settings.prometheus, partial(_client_context, settings.tls), settings.servers)
        self._examiner = ThreadPoolExecutor(1)
        self._examination: Future[dict[str, list[Lead]]] | None = None
        self._incidents: dict[str, Incidents] = {}
        self._findings: dict[str, Finding] = {}

    def judge(self) -> Iterator[str]:
        """Yield the metrics of one round."""
        settings, checks = self._settings, replace(self._checker.run(), headroom_warnings=self.headroom.warnings)
        if settings.checks or checks.headroom_warnings:
            records.write(Path(CHECK_RESULTS), checks)
        logs_by_host, _ = self._ask(settings.edges, Question(), LOG_TIMEOUT_S)
        logs = list(logs_by_host.values())
        is_complete = len(logs) == len(settings.edges)
        judgements = assess_logs(logs, is_complete, checks, may_have_moved=settings.has_other_site)
        self._incidents = {
            traffic.application: number_incidents(traffic.problems, self._incidents.get(traffic.application, {}))
            for traffic in judgements
        }
        self._update_findings([self._select_newest_incident(traffic) for traffic in judgements if traffic.problems])
        for traffic in judgements:
            name = traffic.application
            yield from format_verdict(traffic, self._incidents[name], self._findings.get(name, Finding()))
            yield from format_figures(traffic, list_requests(logs, name))
        examined = f"requests at {', '.join(logs_by_host) or 'no host'}; {counted(len(settings.checks), 'named URL')}"
        yield format_sample("judged_time_seconds", {"examined": examined}, round(time.time()))

    def _find_incident(self, traffic: Traffic, problem: Problem) -> int:
        return self._incidents[traffic.application][problem.harm, problem.route]

    def _select_newest_incident(self, traffic: Traffic) -> Traffic:
        """Leave out the earlier incidents, of which the owner has been told."""
        newest = self._find_incident(traffic, min(traffic.problems, key=lambda problem: problem.onset_age_s))
        problems = tuple(problem for problem in traffic.problems if self._find_incident(traffic, problem) == newest)
        max_age_s = problems[0].onset_age_s + INCIDENT_GAP_S
        troubles = tuple(trouble for trouble in traffic.troubles if trouble.onset_age_s < max_age_s)
        return replace(traffic, problems=problems, troubles=troubles)

    def _update_findings(self, harmed: Sequence[Traffic]) -> None:
        """Start an examination if one is due, and take the result of one that has ended."""
        earlier, self._findings, due, now_s = self._findings, {}, [], time.time()
        for traffic in harmed:
            name, incident = traffic.application, self._find_incident(traffic, traffic.problems[0])
            finding = earlier.get(name, Finding())
            self._findings[name] = finding = finding if finding.incident == incident else Finding(incident)
            # An examination takes seconds of every host's time, and a page may stay broken for days.
            pause_s = min(max(_onset_age_s(traffic) / 2, MIN_EXAMINATION_PAUSE_S), MAX_EXAMINATION_PAUSE_S)
            due += [traffic] if now_s - finding.examined_s >= pause_s else []
        if due and not self._examination:
            # The logs are searched around one onset, so an application whose trouble is older waits a round.
            due = [traffic for traffic in due if _onset_age_s(traffic) <= min(map(_onset_age_s, due)) + INTERVAL_S]
            is_new = any(not self._findings[traffic.application].examined_s for traffic in due)
            for name in (traffic.application for traffic in due):
                self._findings[name] = replace(self._findings[name], examined_s=now_s)
            self._examination = self._examiner.submit(self._examine, due)
            # The first message should have the cause, but must not wait long for it.
            wait([self._examination], FIRST_CAUSE_WAIT_S if is_new else 0)
        if self._examination and self._examination.done():
            # A diagnosis that fails must not cost the alert.
            if error := self._examination.exception():
                print(f"no cause could be found: {error!r}")
            causes, self._examination = {} if error else self._examination.result(), None
            for name, finding in self._findings.items():
                # An incident that has begun meanwhile was not examined.
                if name in causes and finding.examined_s:
                    self._findings[name] = replace(finding, causes=causes[name])

    def _examine(self, harmed: Sequence[Traffic]) -> dict[str, list[Lead]]:
        question = Question(max(map(_onset_age_s, harmed)), harmed[0].at_s, list_urls(harmed))
        answers, failures = self._ask(self._settings.hosts, question, 2 * EXAMINATION_TIMEOUT_S)
        examined = {host: answer for host, answer in answers.items() if answer}
        # If only this service is stopped or blocked, the advice for a lost host would do harm.
        exporters = {host: (self._settings.hosts[host], self._settings.exporter_port) for host in failures}
        silent = [host for host in failures if not peers.accepts_connections(exporters[host], CONNECT_TIMEOUT_S)]
        return {traffic.application: find_causes(traffic, examined, silent) for traffic in harmed}

    def _ask(
        self, hosts: Iterable[str], question: Question, timeout_s: float
    ) -> tuple[dict[str, Data], dict[str, str]]:
        """Return the hosts' answers, and the reasons of those that gave none."""
        settings, context = self._settings, _client_context(self._settings.tls)

        def ask_host(host: str) -> Data:
            address = settings.hosts[host], settings.port
            with peers.open_tls_socket(address, host, context, CONNECT_TIMEOUT_S) as connection:
                peers.send(connection, question)
                return next(peers.receive(Data, connection, timeout_s, MAX_ANSWER_BYTES))

        return peers.query_peers(hosts, ask_host)


def _client_context(folder: Path) -> ssl.SSLContext:
    """Return a context with the present certificate for metrics. Certificates are renewed while a judge runs."""
    context = peers.anonymous_tls_context(folder)
    context.load_cert_chain(folder / "client.crt", folder / "client.key")
    return context


def _onset_age_s(traffic: Traffic) -> float:
    return traffic.problems[0].onset_age_s


def main(settings_path: str) -> None:
    """Serve, and on a judge write the metrics, until systemd stops the unit."""
    settings = records.read(RequestsSettings, Path(settings_path))
    serve(settings)
    if not settings.is_judge:
        # The host may have been a judge before.
        settings.textfile.unlink(missing_ok=True)
        threading.Event().wait()
    judge = Judge(settings)
    if settings.servers:
        peers.run_in_background(judge.headroom.watch)
    for _ in polls(FOREVER, INTERVAL_S):
        files.replace(settings.textfile, "".join(judge.judge()))


if __name__ == "__main__":
    main(sys.argv[1])
