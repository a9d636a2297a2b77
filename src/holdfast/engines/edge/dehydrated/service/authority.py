"""Order certificates by running dehydrated. The caller, not dehydrated, decides whether an order is due."""

import re
import time
from pathlib import Path
from zlib import crc32

from holdfast.host import commands, files
from holdfast.host.errors import HostError

from .certificates import DUE_FRACTION, Bundle, parse_bundle
from .settings import AcmeSettings

# How long an order may take. With DNS-01 this includes the wait for all name servers.
ORDER_TIMEOUT_S = 900.0
TIMEOUT_S = 120.0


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
    if bundle and (issued := parse_bundle(bundle)) and issued.names == set(names):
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
        raise HostError(extract_failure_reason(result))


def extract_failure_reason(result: commands.Result) -> str:
    """Return why an order failed, preferring the error details from the authority."""
    details = re.findall(r'"detail"(?:\]|:)\s*"(.*)",?$', result.stdout + result.stderr, re.MULTILINE)
    return "; ".join(dict.fromkeys(details)).replace("\\", "") or result.failure


def _certificate_folder(settings: AcmeSettings) -> Path:
    """Return the folder for certificates of the configured authority and generation (see `AcmeSettings`).

    Each combination has its own folder. When either value changes, the old certificate is no longer found: it may
    come from a test authority, or its key may have been stolen.
    """
    suffix = f"-{crc32(settings.authority.encode()):08x}" if settings.authority else ""
    suffix += f"-{settings.generation}" if settings.generation else ""
    return settings.state_dir / "certs" / f"edge{suffix}"
