"""How a member is, as it tells routers and the others."""

from collections.abc import Mapping
from functools import partial

from holdfast.components.galera.archive import store_of
from holdfast.components.galera.names import (
    ARBITRATOR_UNIT,
    ARCHIVE_UNIT,
    BACKUP_UNIT,
    NOTE,
    SEED_UNIT,
    SITE_UNIT,
    STATUS_PORT,
    STATUS_UNIT,
    TLS,
    UNIT,
    VOTE,
    tool,
)
from holdfast.components.galera.readings import read_archive, read_member, read_vote
from holdfast.components.galera.spec import is_arbitrator
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import REQUEST_S, Held, Probe, Reading, Watch

SERVING = ("writer", "replica")
NOTED = f"""printf '{{"now": %s, "note": ' "$(date +%s)"; cat {NOTE} 2>/dev/null | grep . || echo '{{}}'; echo '}}'"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask for its state, and read what is noted of its backups."""
    if is_arbitrator(context):
        # The folder is the service's: root follows no link there.
        return (
            Probe("vote", ("dd", f"if={VOTE}", "iflag=nofollow", "status=none"), read_vote, units=(ARBITRATOR_UNIT,)),
        )
    url = f"https://{context.host.address}:{STATUS_PORT}/state"
    argv = ("curl", "-sS", "--header", "Holdfast-Drift: 1", "--cacert", f"{TLS}/ca.crt", url)
    rebuild = f"holdfast replace {context.host.name} --layer {context.layer.name}"
    read = partial(
        read_member,
        rebuild=rebuild,
        is_alone=len(context.peers) == 1,
        force=" ".join(tool("force")),
        convert=" ".join(tool("convert")),
    )
    units = (UNIT, STATUS_UNIT, *((SITE_UNIT,) if context.spec.sites else ()))
    member = Probe("member", argv, read, units, REQUEST_S)
    if not store_of(context):
        return (member,)
    return (member, Probe("archive", ("sh", "-c", NOTED), read_archive, units=(ARCHIVE_UNIT, BACKUP_UNIT, SEED_UNIT)))


def watches(context: Context) -> tuple[Watch, ...]:
    """Ask the server whether it is the writer. It first catches up with its cluster: cut off, it does not answer."""
    if is_arbitrator(context):
        return ()
    argv = ("mariadb", "--no-defaults", "--skip-ssl", "-BN", "--unbuffered", "--init-command=SET wsrep_sync_wait = 1")
    question = "SELECT name = @@wsrep_node_name AND NOT @@read_only FROM holdfast.writer;"
    layer = context.layer.name
    return (Watch(f"{layer} leader", f"leads the {layer}", argv, question, {"1": Held(True), "0": Held(False)}.get),)


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Two clusters: members that serve, and do not know each other."""
    serving = {member.host: each.facts["members"] for member, each in readings.items() if each.role in SERVING}
    apart = sorted(
        {
            tuple(sorted((one, other)))
            for one, known in serving.items()
            for other, others in serving.items()
            if one not in others.split(", ") and other not in known.split(", ")
        }
    )
    return tuple(f"{one} and {other} run two clusters: what one of them saves is lost" for one, other in apart)


def irreplaceable(others: Mapping[Member, Reading]) -> str:
    """Say why a member cannot be replaced: only one that serves has all data for sure."""
    if any(reading.role in SERVING for reading in others.values()):
        return ""
    return "no other member serves, so the newest data may be on its disk alone"
