"""Render the effects of removing a cluster."""

from collections.abc import Iterator

from rich.text import Text

from holdfast.cli.page import Line, as_page, columns, make_line
from holdfast.common.grouping import group_by_key
from holdfast.common.text import format_list
from holdfast.core.design.design import Design
from holdfast.core.design.layout import data_folders_of


@as_page
def removal_lines(design: Design, without: frozenset[str]) -> Iterator[Line]:
    """Render the effects of removing a cluster, and the data that stays. The hosts in ``without`` are skipped."""
    hosts = [host.name for host in design.spec.hosts if host.name not in without]
    data_folders = ((member, folder) for member in design.members for folder in data_folders_of(design, member))
    hosts_by_folder = group_by_key(((member.component, folder), member.host) for member, folder in data_folders)
    rows = [
        (Text(name, "bold"), Text(folder), Text(f"on {format_list(data_hosts)}"))
        for (name, folder), data_hosts in hosts_by_folder.items()
    ]
    yield make_line((f"{design.spec.name} stops serving, and is removed from {format_list(hosts)}.", "bold red"))
    yield make_line("Its firewall, configuration, releases and keys are removed. Files it replaced are restored.")
    yield make_line("Packages, users and off-site backups stay, and so does this data:")
    yield from columns(rows, indent=2)
