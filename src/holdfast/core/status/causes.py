"""Find the causes of trouble on the servers, for alerts and the console, as `holdfast diagnose` does.

Each host examines itself, and one of them ranks what all have found. Only the standard library is used.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from holdfast.core.contract.hooks.diagnosis import Lead
from holdfast.core.contract.hooks.inspection import SCOPES_FILE, Scope
from holdfast.core.contract.hooks.traffic import Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import PROBES_FILE
from holdfast.core.status.examination import (
    Examination,
    describe_failure,
    list_calls,
    mask_examination,
    with_answers,
)
from holdfast.core.status.leads import weigh_leads
from holdfast.host import records
from holdfast.host.environment import read_variables
from holdfast.host.health import collect_readings
from holdfast.host.probe_runner import run_probes

# As in the vault: a shorter value would be found in ordinary words.
_MIN_SECRET_LENGTH = 6
_MAX_PARALLEL_COLLECTORS = 8


def examine_host(now_s: float, onset_age_s: float, urls: Mapping[str, Sequence[str]] | None = None) -> dict[str, Any]:
    """Return this host's `Examination` as JSON data, without secrets. The caller must be root, and have no threads.

    ``urls`` is the result of `list_urls`. Raises OSError, HostError.
    """
    scopes = records.read(list[Scope], Path(SCOPES_FILE))
    probes = [
        {"key": key, "collect": asdict(call), "timeout_s": timeout_s}
        for key, (call, timeout_s) in list_calls(scopes, now_s, onset_age_s, urls or {}).items()
    ]
    answers = run_probes(probes, scale_timeout=False, max_parallel=_MAX_PARALLEL_COLLECTORS)
    readings = collect_readings(json.loads(Path(PROBES_FILE).read_text()))
    # Warnings have alerts of their own.
    members = tuple(
        (Member(component, scopes[0].host), replace(reading, warnings={}, progress=None))
        for component, reading in readings.items()
    )
    places = {scope.component: scope.place for scope in scopes}
    examination = Examination(now_s, places, members, has_sites=scopes[0].has_sites)
    good_answers = {key: answer for key, answer in answers.items() if not describe_failure(answer)}
    examination = with_answers(examination, scopes, good_answers)
    return dict(records.dump(mask_examination(examination, set(_read_secrets(scopes)))))


def _read_secrets(scopes: Sequence[Scope]) -> Iterator[str]:
    """Yield the secrets that this host's applications know, and can therefore have logged."""
    for path, names in (item for scope in scopes for item in scope.secret_variables.items()):
        with suppress(FileNotFoundError):
            for name, value in read_variables(path).items():
                if name in names and len(value) >= _MIN_SECRET_LENGTH:
                    yield from re.findall(r"^\w+://[^:/]*:(.{6,})@", value) or [value]


def find_causes(
    traffic: Traffic, answers: Mapping[str, Mapping[str, Any]], silent_hosts: Sequence[str]
) -> list[Lead]:
    """Return the most likely cause of an application's trouble, a release that preceded it, and the other leads.

    ``answers`` has the result of `examine_host` for each host. Without a likely cause, only the release is returned.
    """
    hosts = [records.load(Examination, answer) for answer in answers.values()]
    verdict = weigh_leads(
        Examination(
            traffic.at_s,
            places={component: place for host in hosts for component, place in host.places.items()},
            members=tuple(member for host in hosts for member in host.members),
            traffic=(traffic,),
            silent_hosts=dict.fromkeys(silent_hosts, "the other hosts cannot reach it"),
            has_sites=any(host.has_sites for host in hosts),
            observations=tuple(observation for host in hosts for observation in host.observations),
            logs=tuple(log for host in hosts for log in host.logs),
            changes=tuple(change for host in hosts for change in host.changes),
        )
    )
    return [lead for lead in (verdict.cause, verdict.release, *(verdict.others if verdict.cause else ())) if lead]
