"""Tell the hosting provider or the name server to send visitors to this host.

The program's arguments are a subcommand and the path of the settings file:

    announce SETTINGS   direct traffic to this host, if this host should receive it
    dry-run SETTINGS    test whether that would work, without changing anything

The *holder* is the edge host that was elected to hold the floating address. A *hook* directs traffic without a
built-in provider: it runs the user's own commands, or updates a name server. A *term* is a numbered period in which
one site is in charge.

Each subcommand writes its last error to a file of the same name in the state folder. Success empties the file.
"""

import re
import sys
import time
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import HostError
from holdfast.host.hooks import masked_last_line
from holdfast.host.waiting import holds_within, retry_call, wait_until

from .hook import Hook
from .providers import PROVIDERS, ApiError, DigitalOcean, Hetzner
from .settings import AnnouncerSettings

# A new holder waits this long before it calls the provider. It may have been elected only because the former holder
# was busy for a moment, in which case the former holder is re-elected at once.
SETTLE_S = 1.0
# The polling interval. Hetzner Cloud allows one request per second for a project, and two hosts may poll at once.
POLL_S = 2.0
# The longest pause between attempts: with a built-in provider, with a hook, and if an API sends Retry-After.
# A hook gets a longer pause than a provider, because the API behind it may allow only 50 moves an hour.
LONGEST_PAUSE_S, LONGEST_PAUSE_OF_HOOK_S, LONGEST_RETRY_AFTER_S = 30.0, 120.0, 300.0
# A host is *isolated* if it reaches no other edge host. An isolated host that loses the address waits this long
# before reclaiming it. The wait is limited because the other hosts may have died in the meantime.
RECLAIM_DELAY_S = 90.0
# Every API refuses a call now and then. An error is reported only after this many failures in a row.
REPORT_AFTER_FAILURES = 5
# LookupError, TypeError and ValueError occur if a response differs from the provider's documentation.
ANNOUNCE_ERRORS = (HostError, LookupError, TypeError, ValueError)


def current_claim(settings: AnnouncerSettings) -> str | None:
    """Return the current term if this host should receive the traffic, and None otherwise.

    The term is "" if it does not matter which site is in charge.
    """
    try:
        if settings.holder_file and not holds_address(settings):
            return None
        return Path(settings.in_charge_file).read_text().strip() if settings.in_charge_file else ""
    except FileNotFoundError:
        return None


def holds_address(settings: AnnouncerSettings) -> bool:
    """Return whether this host was elected as the holder, and has the address on a network interface.

    Having the address is not enough, because a network manager may add it on a host that was not elected.
    """
    argv = ("ip", "address", "show", "to", settings.addresses[0])
    return Path(settings.holder_file).read_text().strip() == "1" and bool(commands.output(argv, settings.timeout_s))


def provider_api(settings: AnnouncerSettings) -> Hetzner | DigitalOcean:
    """Return a client for the configured provider's API. Raises HostError if the key file holds no plain token."""
    token = Path(settings.key_file).read_text().strip()
    # A token consists of printable ASCII characters, without spaces.
    if not re.fullmatch(r"[!-~]+", token):
        raise HostError("the key file must hold the API token, and nothing else")
    return PROVIDERS[settings.provider](settings.endpoint, token, settings.addresses[0])


def must_not_reclaim(settings: AnnouncerSettings, done_file: Path) -> bool:
    """Return whether this host must not take the address back yet.

    That is the case if this host is isolated and had the address recently, as the age of ``done_file`` shows. If the
    address has moved since then, the host that took it is alive, and may be on the majority's side of the network
    partition.
    """
    alone_file = Path(settings.alone_file)
    is_isolated = alone_file.exists() and alone_file.read_text().strip() == "1"
    return settings.can_locate_address and is_isolated and time.time() - done_file.stat().st_mtime < RECLAIM_DELAY_S


def make_mover(settings: AnnouncerSettings, term: str) -> Hetzner | DigitalOcean | Hook:
    """Return the object that directs traffic here: a client of the provider's API, or a hook."""
    return provider_api(settings) if settings.provider else Hook(settings, term)


def address_stays(settings: AnnouncerSettings, term: str) -> bool:
    """Watch the address for as long as a move takes, and return whether it stayed on this host.

    This detects a move that the former holder requested, and that is still in progress.
    """

    def is_gone() -> bool:
        return current_claim(settings) != term or not make_mover(settings, term).is_here()

    return not holds_within(is_gone, settings.move_duration_s, interval_s=POLL_S)


def bring_address_here(settings: AnnouncerSettings, term: str, is_new_claim: bool, may_move: bool) -> None:
    """Move the address here if it is elsewhere, and wait until it has arrived. Raises one of `ANNOUNCE_ERRORS`.

    ``is_new_claim`` means that this host has not yet directed traffic here with this term and these settings. If
    ``may_move`` is false and the address is elsewhere, HostError is raised instead of moving the address.
    """
    mover = make_mover(settings, term)
    is_new_holder = is_new_claim and settings.holder_file
    if mover.is_here() and (not is_new_holder or address_stays(settings, term)):
        return
    if not may_move:
        raise HostError("another host has taken the address, and this host is isolated: not reclaiming it yet")
    if settings.holder_file:
        # `SETTLE_S` counts from the election, so the time that the query above took is deducted.
        held_s = time.time() - Path(settings.holder_file).stat().st_mtime
        time.sleep(min(SETTLE_S, max(0.0, SETTLE_S - held_s)))
    if current_claim(settings) != term:
        return
    mover.move()
    if settings.can_locate_address:
        print(f"the provider is moving {settings.addresses[0]} here", flush=True)
    wait_until(
        "the provider to move the address",
        lambda: current_claim(settings) != term or mover.has_arrived(),
        settings.timeout_s,
        max(POLL_S, settings.move_duration_s / 10),
    )


def announce(settings: AnnouncerSettings, term: str | None) -> None:
    """Direct traffic here if it belongs here. Raises one of `ANNOUNCE_ERRORS`.

    ``term`` is the result of `current_claim`. The file ``done`` records the term and the settings of the last
    success. A change of either is a *new claim*, for which traffic is always directed here. Otherwise the address is
    checked again only if another edge host could have taken it, or if its location can be queried.
    """
    done_file, claim_record = Path(settings.state_dir, "done"), f"{term} {settings}"
    is_new_claim = not done_file.exists() or done_file.read_text() != claim_record
    if term is not None and (is_new_claim or settings.holder_file or settings.can_locate_address):
        may_move = is_new_claim or not must_not_reclaim(settings, done_file)
        bring_address_here(settings, term, is_new_claim, may_move)
    if term is None or current_claim(settings) != term:
        done_file.unlink(missing_ok=True)
        return
    done_file.write_text(claim_record)
    if is_new_claim:
        print(f"traffic is directed to {', '.join(settings.addresses)}")


def backoff_s(settings: AnnouncerSettings, failures: int, error: Exception) -> float:
    """Return the delay before the next attempt, given the number of consecutive failures and the last error.

    The first failure is retried at once, because visitors are waiting.
    """
    longest_s = LONGEST_PAUSE_S if settings.provider else LONGEST_PAUSE_OF_HOOK_S
    retry_after_s = min(error.retry_after_s, LONGEST_RETRY_AFTER_S) if isinstance(error, ApiError) else 0.0
    # The exponent is capped to avoid an overflow.
    exponential_s = 1.5 ** min(failures - 1, 20) - 1
    return max(retry_after_s, min(longest_s, exponential_s))


def format_error(settings: AnnouncerSettings, error: Exception) -> str:
    """Format an error as one readable line."""
    text = str(error) if isinstance(error, HostError) else f"unexpected response: {error!r}"
    return masked_last_line(text, Path(settings.key_file).read_text())


def try_announce(settings: AnnouncerSettings) -> bool:
    """Call `announce` once, and return whether it succeeded. After a failure, pause before returning.

    The pause ends early if `current_claim` or the key file changes. systemd's restart delay is not used, because
    it cannot end early.
    """
    term, key_file = current_claim(settings), Path(settings.key_file)
    count_file, error_file = Path(settings.state_dir, "failures"), Path(settings.state_dir, "announce")
    key_text = key_file.read_text()
    try:
        announce(settings, term)
    except ANNOUNCE_ERRORS as error:
        failure_count, reason = records.read_or(int, count_file, 0) + 1, format_error(settings, error)
        count_file.write_text(str(failure_count))
        error_file.write_text(reason if failure_count >= REPORT_AFTER_FAILURES else "")
        print(f"announce failed: {reason}", flush=True)
        wait_s = backoff_s(settings, failure_count, error)
        holds_within(
            lambda: (current_claim(settings), key_file.read_text()) != (term, key_text), wait_s, interval_s=0.5
        )
        return False
    count_file.unlink(missing_ok=True)
    error_file.write_text("")
    return True


def dry_run(settings: AnnouncerSettings) -> str:
    """Return the reason why traffic could not be directed here, or "" if it could."""
    try:
        if settings.provider:
            # The dry run is daily, so without retries a single refused call would cause a warning for a whole day.
            retry_call(lambda: provider_api(settings).is_here(), ANNOUNCE_ERRORS, 3 * POLL_S, POLL_S)
        else:
            Hook(settings, "").dry_run()
    except ANNOUNCE_ERRORS as error:
        return format_error(settings, error)
    return ""


def main(subcommand: str, settings_file: str) -> int:
    """Run ``subcommand`` and return the exit code, which is 1 if systemd must start the program again."""
    settings = records.read(AnnouncerSettings, Path(settings_file))
    Path(settings.state_dir).mkdir(mode=0o700, exist_ok=True)
    if subcommand == "announce":
        return 0 if try_announce(settings) else 1
    failure = dry_run(settings)
    Path(settings.state_dir, subcommand).write_text(failure)
    if failure:
        print(f"{subcommand} failed: {failure}")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
