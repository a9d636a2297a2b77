"""At boot, keep an application stopped if the other hosts serve a later release of it.

That happens if this host has missed a release, or was reverted to an old snapshot.

If no other host answers, the application starts, because this host may be the only survivor. The check then keeps
retrying in the background.
"""

from contextlib import suppress
from pathlib import Path

from holdfast.host import commands, files, locks, peers
from holdfast.host.ledger import APPLY_LOCK
from holdfast.host.notify import notify
from holdfast.host.waiting import FOREVER, polls

from . import queries
from .releases import LiveRelease, is_outvoted, read_live_releases
from .state import LocalMember, PatcherSettings

RETRY_S = 30.0
# The timeout is long, so that workers can finish their current jobs.
STOP_TIMEOUT_S = 3600.0


def check_releases(settings: PatcherSettings) -> None:
    """Query the other hosts until each of this host's releases is confirmed or disabled. Raises HostError."""
    # The other hosts may be down indefinitely.
    for _ in polls(FOREVER, RETRY_S):
        is_settled = _compare_releases(settings)
        # systemd starts the applications once this unit is ready.
        notify("READY=1")
        if is_settled:
            return


def _compare_releases(settings: PatcherSettings) -> bool:
    """Disable this host's outdated releases. Return False if the comparison must be repeated later."""
    answers, errors = peers.query_peers(
        settings.addresses.keys() - {settings.host},
        lambda host: queries.query_host(dict[str, LiveRelease], settings, host, "releases"),
    )
    live_releases, is_settled = read_live_releases(), True
    for member in (member for member in settings.members if member.name in live_releases):
        local_release = live_releases[member.name]
        peer_releases = {host: releases[member.name] for host, releases in answers.items() if member.name in releases}
        # This host is outvoted if more peers serve a later release than have its own. Querying their health is slow,
        # so first check whether it would be outvoted if all peers were serving.
        if is_outvoted(local_release, peer_releases, serving_hosts=peer_releases.keys()):
            is_settled = False
            if is_outvoted(local_release, peer_releases, _find_serving_hosts(settings, member, list(peer_releases))):
                _disable_release(member, local_release)
        elif errors and not peer_releases:
            is_settled = False
    return is_settled


def _find_serving_hosts(settings: PatcherSettings, member: LocalMember, hosts: list[str]) -> set[str]:
    """Return those of ``hosts`` on which the member's application is serving."""
    answers, _ = peers.query_peers(
        hosts, lambda host: queries.query_host(queries.PatchStatus, settings, host, "health")
    )
    return {
        host
        for host, answer in answers.items()
        if any(health.component == member.name and health.is_serving for health in answer.members)
    }


def _disable_release(member: LocalMember, release: LiveRelease) -> None:
    """Stop the application, and make its `current` link point to /dev/null.

    The application then stays off even after a reboot, until the next `holdfast apply` repairs the link.
    """
    with suppress(locks.LockBusyError), locks.hold_lock(APPLY_LOCK, 0):
        # `holdfast apply` may have changed the release meanwhile.
        if read_live_releases().get(member.name) == release:
            commands.output(("systemctl", "stop", *member.services), STOP_TIMEOUT_S)
            files.link(Path(release.link), "/dev/null")
            print(f"{member.name} stays off: other hosts serve a later release. Run holdfast apply", flush=True)
