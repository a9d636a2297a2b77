"""Faults specific to GlusterFS: loss of quorum, and endless uploads."""

from holdfast.common.quoting import shell_argv
from holdfast.config.options.folders import mount_point
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Fault, Hypervisor, Injection, Targets
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.engines.fault_injections import HEADROOM_PERCENT, fill_disk, keep_down, on_each_host
from holdfast.engines.files.gluster.build import SERVER_UNIT
from holdfast.engines.files.gluster.spec import MAJORITY

_ENDLESS_UPLOAD_SCRIPT = """
mkdir "$1" || exit
while true; do
    dd if=/dev/zero of="$(mktemp --dry-run --tmpdir="$1")" bs=1M count=8 conv=fsync status=none || sleep 1
done
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of GlusterFS."""
    brick_hosts = contexts[0].layer.hosts if contexts else ()

    def keep_majority_down(_targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        return tuple(keep_down(host, SERVER_UNIT) for host in brick_hosts[:MAJORITY])

    def flood_disk(host: str) -> Injection:
        folder = f"{mount_point(contexts[0].layer.name)}/.drill-{host}"
        upload_argv = shell_argv(_ENDLESS_UPLOAD_SCRIPT, folder)
        remove_argv = ("rm", "--force", "--recursive", folder)
        percent = UPLOADS_REFUSED_PERCENT - HEADROOM_PERCENT
        return fill_disk(host, percent, upload_argv, "No space left", "uploads are refused", remove_argv)

    return (
        Fault(
            "gluster-majority-down",
            title="kill two of the three servers of the shared files and keep them from starting",
            target="everyone",
            promise="nobody can read or write shared files until one of the two is back; there is no split brain",
            diagnosis="two of the three copies of shared files are down: the third refuses reads and writes",
            injections=keep_majority_down,
            is_drill=True,
        ),
        Fault(
            "gluster-flood",
            title="upload files endlessly, filling all disks at once",
            target="everyone",
            promise="uploads are refused, and the database keeps running",
            diagnosis="uploads have filled the disks up to their limit",
            injections=on_each_host(brick_hosts, flood_disk),
            hold_s=25.0,
            needs=("full_disk",),
            is_drill=True,
            fast=True,
        ),
    )
