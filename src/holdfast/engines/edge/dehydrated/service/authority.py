"""Order certificates by running dehydrated. The caller, not dehydrated, decides whether an order is due."""

import base64
import hmac
import re
import time
from pathlib import Path
from zlib import crc32

from holdfast.host import commands, files
from holdfast.host.errors import HostError

from .certificates import DUE_FRACTION, Bundle, parse_bundle
from .renewal_info import with_renewal_info
from .settings import AcmeSettings

# How long an order may take. With DNS-01 this includes the wait for all name servers.
ORDER_TIMEOUT_S = 900.0
TIMEOUT_S = 120.0


class OrderError(HostError):
    """dehydrated has failed. ``blamed_names`` are the domains that caused it, as far as its output tells."""

    def __init__(self, reason: str, blamed_names: tuple[str, ...] = ()) -> None:
        super().__init__(reason)
        self.blamed_names = blamed_names


def read_last_ordered(settings: AcmeSettings) -> Bundle | None:
    """Return the certificate and key that this host last ordered from the configured authority, or None."""
    folder = _certificate_folder(settings)
    try:
        chain, key = ((folder / name).read_text(errors="replace") for name in ("fullchain.pem", "privkey.pem"))
    except FileNotFoundError:
        return None
    return Bundle(settings.authority, chain, key, settings.generation)


def order_certificate(settings: AcmeSettings, names: tuple[str, ...]) -> None:
    """Order a certificate, which `read_last_ordered` then returns. Raises HostError with the authority's reason."""
    _refuse_repeated_order(settings, names)
    _remove_damaged_files(settings)
    _run_dehydrated(settings, TIMEOUT_S, "--register", "--accept-terms")
    domain_args = ("--domain", " ".join(names), "--alias", _certificate_folder(settings).name)
    _run_dehydrated(settings, ORDER_TIMEOUT_S, "--cron", "--force", *domain_args)
    files.flush(settings.state_dir)


def _refuse_repeated_order(settings: AcmeSettings, names: tuple[str, ...]) -> None:
    """Raise HostError if the same names were ordered recently.

    If this host's clock is far ahead, even a new certificate seems due for renewal. The repeated orders would use up
    the authority's weekly rate limit within hours.
    """
    bundle = read_last_ordered(settings)
    issued = parse_bundle(bundle) if bundle else None
    if issued and issued.names == set(names) and not with_renewal_info(settings, issued).is_recalled:
        age_s = time.time() - (_certificate_folder(settings) / "fullchain.pem").stat().st_mtime
        if 0 <= age_s < (issued.not_after_s - issued.not_before_s) * DUE_FRACTION:
            raise HostError(f"the same certificate was ordered {age_s / 3600:.0f} hours ago: is the clock right?")


def _remove_damaged_files(settings: AcmeSettings) -> None:
    """Remove account keys and certificates that a power cut left half written. Both can be obtained again."""
    for key in settings.state_dir.glob("accounts/*/account_key.pem"):
        result = commands.run(("openssl", "pkey", "-noout", "-in", key), TIMEOUT_S)
        if not result.ok and not result.timed_out:
            files.remove(key.parent)
    bundle = read_last_ordered(settings)
    if not bundle or not parse_bundle(bundle):
        files.remove(_certificate_folder(settings))


def _run_dehydrated(settings: AcmeSettings, timeout_s: float, *args: str) -> None:
    # dehydrated's own lock file is not used, because after a power cut it would remain and block every order.
    argv = ("dehydrated", "--config", str(settings.config_file), "--no-lock", *args)
    result = commands.run(argv, timeout_s, process_group=0)
    if not result.ok:
        raise OrderError(extract_failure_reason(result), find_blamed_names(result, settings.names))


def find_blamed_names(result: commands.Result, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return those of ``names`` that made an order fail. A domain and its wildcard share their challenge."""
    if "Challenge is invalid" in result.stderr:
        # dehydrated stops at the first failed challenge. Its details may name other domains, after a redirect.
        mentioned = re.findall(r"Responding to challenge for (\S+)", result.stdout)[-1:]
    else:
        # The authority names a domain that it refuses outright, and the hook one whose record it cannot set.
        mentioned = re.findall(r"[\w-]+(?:\.[\w-]+)+", extract_failure_reason(result))
    return tuple(name for name in names if name.removeprefix("*.") in mentioned)


def extract_failure_reason(result: commands.Result) -> str:
    """Return why an order failed, preferring the error details from the authority."""
    if "EAB_KID" in result.stdout:
        return "this authority needs an account: set `acme_account` in the edge layer"
    details = re.findall(r'"detail"(?:\]|:)\s*"(.*)",?$', result.stdout + result.stderr, re.MULTILINE)
    return "; ".join(dict.fromkeys(details)).replace("\\", "") or result.failure


def sign_account_binding(key_file: Path, message: bytes) -> bytes:
    """Return the signature that binds a new ACME account to the user's account at the authority. Raises HostError."""
    try:
        key = base64.urlsafe_b64decode(key_file.read_text().strip() + "==")
    except ValueError:
        raise HostError("the `key` of `acme_account` is not in base64") from None
    return hmac.digest(key, message, "sha256")


def _certificate_folder(settings: AcmeSettings) -> Path:
    """Return the folder for certificates of the configured authority and generation (see `AcmeSettings`).

    Each combination has its own folder. When either value changes, the old certificate is no longer found: it may
    come from a test authority, or its key may have been stolen.
    """
    suffix = f"-{crc32(settings.authority.encode()):08x}" if settings.authority else ""
    suffix += f"-{settings.generation}" if settings.generation else ""
    return settings.state_dir / "certs" / f"edge{suffix}"
