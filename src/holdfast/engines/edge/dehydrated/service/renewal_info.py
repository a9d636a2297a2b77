"""Ask the authority whether it wants a certificate replaced early (RFC 9773), which dehydrated cannot do.

An authority does that before it revokes a certificate. Its usual window lies around the time at which the hosts renew
anyway. A later window delays nothing.
"""

import json
import time
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import HostError

from .certificates import DUE_FRACTION, IssuedCertificate
from .settings import AcmeSettings

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
TIMEOUT_S, MAX_RETRY_AFTER_S = 30.0, 86400
# Answers about former certificates are kept, so that a recalled one is not taken back from another host.
KEPT_ANSWERS = 10


@dataclass(frozen=True, slots=True)
class RenewalInfo:
    """The authority's last answer: the window in which it wants a certificate renewed. Times are Unix times."""

    certificate_id: str
    start_s: float
    end_s: float
    ask_again_s: float


def with_renewal_info(settings: AcmeSettings, certificate: IssuedCertificate) -> IssuedCertificate:
    """Return the certificate, marked as recalled if its window has begun and ends before the usual renewal."""
    if not (info := _read_infos(settings).get(certificate.certificate_id)):
        return certificate
    is_early = certificate.remaining_fraction(info.end_s) > DUE_FRACTION
    return replace(certificate, is_recalled=is_early and info.start_s <= time.time())


def fetch_renewal_info(settings: AcmeSettings, certificate: IssuedCertificate) -> None:
    """Ask the authority, and store its answer. Without an answer, the certificate's age alone decides."""
    certificate_id, now = certificate.certificate_id, time.time()
    infos = _read_infos(settings)
    if not certificate_id or (certificate_id in infos and now < infos[certificate_id].ask_again_s):
        return
    try:
        directory, _ = _get(settings.authority or LETS_ENCRYPT)
        if not (base_url := json.loads(directory).get("renewalInfo")):
            return
        body, retry_after = _get(f"{base_url.rstrip('/')}/{certificate_id}")
        window = json.loads(body)["suggestedWindow"]
        start_s, end_s = (datetime.fromisoformat(window[key]).timestamp() for key in ("start", "end"))
    except (HostError, ValueError, KeyError, TypeError, AttributeError) as error:
        print(f"the authority's renewal information cannot be read: {error}")
        return
    delay_s = min(int(retry_after), MAX_RETRY_AFTER_S) if retry_after.isdecimal() else 0
    if start_s < end_s:
        infos[certificate_id] = RenewalInfo(certificate_id, start_s, end_s, now + delay_s)
        records.write(_info_file(settings), tuple(infos.values())[-KEPT_ANSWERS:])


def _get(url: str) -> tuple[str, str]:
    """Return a response's body and its Retry-After. curl trusts the same authorities as dehydrated."""
    options = ("--silent", "--show-error", "--fail", "--proto", "=https", "--write-out", r"\n%header{retry-after}")
    body, _, retry_after = (
        commands.run(("curl", *options, "--url", url), TIMEOUT_S).stdout_or_raise().rpartition("\n")
    )
    return body, retry_after


def _read_infos(settings: AcmeSettings) -> dict[str, RenewalInfo]:
    return {info.certificate_id: info for info in records.read_or(tuple[RenewalInfo, ...], _info_file(settings), ())}


def _info_file(settings: AcmeSettings) -> Path:
    return settings.state_dir / "renewal-info.json"
