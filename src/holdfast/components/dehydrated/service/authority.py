"""Orders, which dehydrated makes. Whether one is due is not its decision."""

import re
import time
from pathlib import Path
from zlib import crc32

from holdfast.host import commands, files
from holdfast.host.errors import Failed

from .certificates import DUE, Bundle, examined
from .settings import Settings

# With DNS-01 it includes the wait for all name servers.
ORDER_TIMEOUT_S = 900.0
TIMEOUT_S = 120.0


def last_ordered(settings: Settings) -> Bundle | None:
    """Return what this host has ordered last from the authority of the settings."""
    folder = _folder(settings)
    try:
        chain, key = ((folder / name).read_text(errors="replace") for name in ("fullchain.pem", "privkey.pem"))
    except FileNotFoundError:
        return None
    return Bundle(settings.authority, chain, key, settings.generation)


def order(settings: Settings, names: tuple[str, ...]) -> None:
    """Get a certificate, which `last_ordered` then returns. Raises Failed with the authority's reason."""
    _refuse_repeat(settings, names)
    _clear_damage(settings)
    _dehydrated(settings, TIMEOUT_S, "--register", "--accept-terms")
    wanted = ("--domain", " ".join(names), "--alias", _folder(settings).name)
    _dehydrated(settings, ORDER_TIMEOUT_S, "--cron", "--force", *wanted)
    files.flush(settings.state)


def _refuse_repeat(settings: Settings, names: tuple[str, ...]) -> None:
    """To a clock that is far ahead every certificate looks old: it would use up the week's allowance in hours."""
    bundle = last_ordered(settings)
    if bundle and (last := examined(bundle)) and last.names == set(names):
        age_s = time.time() - (_folder(settings) / "fullchain.pem").stat().st_mtime
        if 0 <= age_s < (last.end - last.begin) * DUE:
            raise Failed(f"the same certificate was ordered {age_s / 3600:.0f} hours ago: is the clock right?")


def _clear_damage(settings: Settings) -> None:
    """Remove what a power cut has left half written. All of it can be had again."""
    for key in settings.state.glob("accounts/*/account_key.pem"):
        done = commands.run(("openssl", "pkey", "-noout", "-in", key), TIMEOUT_S)
        if not done.ok and not done.timed_out:
            files.remove(key.parent)
    if not ((bundle := last_ordered(settings)) and examined(bundle)):
        files.remove(_folder(settings))


def _dehydrated(settings: Settings, timeout_s: float, *words: str) -> None:
    # Its own lock would outlive a power cut.
    argv = ("dehydrated", "--config", str(settings.config), "--no-lock", *words)
    done = commands.run(argv, timeout_s, process_group=0)
    if not done.ok:
        raise Failed(reason(done))


def reason(done: commands.Result) -> str:
    """Return why an order failed: in the authority's words, if it has said any."""
    details = re.findall(r'"detail"(?:\]|:)\s*"(.*)",?$', done.stdout + done.stderr, re.MULTILINE)
    return "; ".join(dict.fromkeys(details)).replace("\\", "") or done.failure


def _folder(settings: Settings) -> Path:
    """One for each authority and generation: neither a test certificate nor a stolen one may pass for current."""
    suffix = f"-{crc32(settings.authority.encode()):08x}" if settings.authority else ""
    suffix += f"-{settings.generation}" if settings.generation else ""
    return settings.state / "certs" / f"edge{suffix}"
