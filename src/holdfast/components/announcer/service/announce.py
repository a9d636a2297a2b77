"""``announce announce|dry-run SETTINGS``: leads customers here if they belong here, or tries whether it could.

Why either one failed is kept in the state folder, in a file with its name, until it succeeds.
"""

import re
import sys
import time
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import Failed
from holdfast.host.hooks import last_words
from holdfast.host.waiting import holds_within, retried, wait_until

from .hook import Hook
from .providers import PROVIDERS, DigitalOcean, Hetzner, Refused
from .settings import Settings

# A busy holder may lose the floating address for a moment. The provider should not hear of that.
SETTLE_S = 1.0
# Hetzner Cloud allows a request a second for a whole project, and two hosts may wait for a move at once.
POLL_S = 2.0
# An API of which nothing is known may allow as few as 50 moves an hour.
LONGEST_PAUSE_S, LONGEST_PAUSE_OF_HOOK_S, LONGEST_RETRY_AFTER_S = 30.0, 120.0, 300.0
# A host that reaches no other one leaves them an address that they have taken from it for so long. Not for ever: they
# may have died since.
LEFT_S = 90.0
# Every API refuses a call now and then. So many failures in a row are worth a person's attention.
REPORTED_FROM = 5
# The others come of an answer that is not as its provider documents it.
TROUBLE = (Failed, LookupError, TypeError, ValueError)


def claim(settings: Settings) -> str | None:
    """Return the term in which customers belong here, "" without sites; None when they belong elsewhere."""
    try:
        if settings.holder and not holds(settings):
            return None
        return Path(settings.in_charge).read_text().strip() if settings.in_charge else ""
    except FileNotFoundError:
        return None


def holds(settings: Settings) -> bool:
    """Return whether this host was elected, and has the address. That alone may be a network manager's work."""
    shown = ("ip", "address", "show", "to", settings.addresses[0])
    return Path(settings.holder).read_text().strip() == "1" and bool(commands.output(shown, settings.timeout_s))


def api_of(settings: Settings) -> Hetzner | DigitalOcean:
    """Return the API of the provider that the settings name."""
    token = Path(settings.key).read_text().strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise Failed("the key file must hold the API token, and nothing else")
    return PROVIDERS[settings.provider](settings.endpoint, token, settings.addresses[0])


def must_leave(settings: Settings, done: Path) -> bool:
    """Return whether this host is alone, and had the address a moment ago: if it is gone, another one lives."""
    alone = Path(settings.alone)
    is_alone = alone.exists() and alone.read_text().strip() == "1"
    return settings.can_ask and is_alone and time.time() - done.stat().st_mtime < LEFT_S


def way_of(settings: Settings, term: str) -> Hetzner | DigitalOcean | Hook:
    """Return what leads customers here."""
    return api_of(settings) if settings.provider else Hook(settings, term)


def stays(settings: Settings, term: str) -> bool:
    """Return whether the address stays here for as long as a move takes: the former holder may have ordered one."""

    def is_gone() -> bool:
        return claim(settings) != term or not way_of(settings, term).is_here()

    return not holds_within(is_gone, settings.takes_s, interval_s=POLL_S)


def lead(settings: Settings, term: str, is_news: bool, may_move: bool) -> None:
    """Ask where the address is, move it if it is elsewhere, and wait until it is here. Raises one of `TROUBLE`."""
    way = way_of(settings, term)
    if way.is_here() and (not (is_news and settings.holder) or stays(settings, term)):
        return
    if not may_move:
        raise Failed(
            "another host has taken the address, and this one reaches no other: it does not take it back yet"
        )
    if settings.holder:
        # The question has used up a part of that time.
        held_s = time.time() - Path(settings.holder).stat().st_mtime
        time.sleep(min(SETTLE_S, max(0.0, SETTLE_S - held_s)))
    if claim(settings) != term:
        return
    way.move()
    if settings.can_ask:
        print(f"the provider is moving {settings.addresses[0]} here", flush=True)
    wait_until(
        "the provider to move the address",
        lambda: claim(settings) != term or way.has_arrived(),
        settings.timeout_s,
        max(POLL_S, settings.takes_s / 10),
    )


def announce(settings: Settings, term: str | None) -> None:
    """Lead customers here if they belong here. Raises one of `TROUBLE`.

    An address that other hosts could hold is looked after each time: one that was cut off may have claimed it.
    """
    done, wanted = Path(settings.state, "done"), f"{term} {settings}"
    is_news = not done.exists() or done.read_text() != wanted
    if term is not None and (is_news or settings.holder or settings.can_ask):
        lead(settings, term, is_news, may_move=is_news or not must_leave(settings, done))
    if term is None or claim(settings) != term:
        done.unlink(missing_ok=True)
        return
    done.write_text(wanted)
    if is_news:
        print(f"customers are led to {', '.join(settings.addresses)}")


def pause_s(settings: Settings, failures: int, error: Exception) -> float:
    """Return how long to leave the provider alone after so many failures in a row, the last one with this error.

    The first is tried again at once: customers are waiting.
    """
    longest_s = LONGEST_PAUSE_S if settings.provider else LONGEST_PAUSE_OF_HOOK_S
    wished_s = min(error.retry_s, LONGEST_RETRY_AFTER_S) if isinstance(error, Refused) else 0.0
    return max(wished_s, min(longest_s, 1.5 ** min(failures - 1, 20) - 1))


def explained(settings: Settings, error: Exception) -> str:
    """Return an error as one line for people."""
    text = str(error) if isinstance(error, Failed) else f"the answer makes no sense: {error!r}"
    return last_words(text, Path(settings.key).read_text())


def attempt(settings: Settings) -> bool:
    """Announce once, and back off if that fails. Return whether all is done.

    The pause is not systemd's, which would go on after the address has come back or a new key has arrived.
    """
    term, key = claim(settings), Path(settings.key)
    count, report = Path(settings.state, "failures"), Path(settings.state, "announce")
    tried = key.read_text()
    try:
        announce(settings, term)
    except TROUBLE as error:
        failures, why = records.read_or(int, count, 0) + 1, explained(settings, error)
        count.write_text(str(failures))
        report.write_text(why if failures >= REPORTED_FROM else "")
        print(f"announce failed: {why}", flush=True)
        wait_s = pause_s(settings, failures, error)
        holds_within(lambda: (claim(settings), key.read_text()) != (term, tried), wait_s, interval_s=0.5)
        return False
    count.unlink(missing_ok=True)
    report.write_text("")
    return True


def dry_run(settings: Settings) -> str:
    """Return why customers could not be led here, "" when they could."""
    try:
        if settings.provider:
            # One refusal must not be a warning for a whole day.
            retried(lambda: api_of(settings).is_here(), TROUBLE, 3 * POLL_S, POLL_S)
        else:
            Hook(settings, "").dry_run()
    except TROUBLE as error:
        return explained(settings, error)
    return ""


def main(verb: str, file: str) -> int:
    """Return 1 when systemd must start it again."""
    settings = records.read(Settings, Path(file))
    Path(settings.state).mkdir(mode=0o700, exist_ok=True)
    if verb == "announce":
        return int(not attempt(settings))
    failure = dry_run(settings)
    Path(settings.state, verb).write_text(failure)
    if failure:
        print(f"{verb} failed: {failure}")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
