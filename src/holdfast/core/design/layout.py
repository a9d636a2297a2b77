"""The layout records which components currently run on which hosts.

`holdfast apply` saves the layout for its next run, because the cluster file describes only the desired state.
A *member* is one component on one host.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from holdfast.common.debian import Debian
from holdfast.common.stored_keys import stored_keys
from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.spec import Host
from holdfast.core.contract.hooks.history import Transfer
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design

# For each layer or component, the names of its hosts or off-site storages.
Locations = Mapping[str, tuple[str, ...]]


@stored_keys(
    unsettled_members="unsettled",
    standby_site="standby",
    outdated_hosts="outdated",
    highest_folder_number="last_folder",
)
@dataclass(frozen=True, slots=True)
class Layout:
    """The hosts of a cluster, and what runs on them. This is the content of ``layout.json``.

    - ``layers``: the hosts of each layer.
    - ``members``: the hosts of each component.
    - ``copies``: for each replicated component, the hosts that have a copy of its data.
    - ``archives``: for each component that keeps an archive, such as backups or logs, the hosts and off-site storages
      that hold the archive.
    - ``unsettled_members``: members that an unfinished apply was adding or removing. Nothing may rely on them.
    - ``transfers``: unfinished moves of an archive to another host. The initial copy is complete and the target may
      be in use, but the target lacks the data that reached the source after that copy.
    - ``standby_site``: the second site's name, set as soon as an apply begins to add that site. ``archives`` and
      ``site_number`` then belong to the first site, ``standby_archives`` and ``standby_number`` to the second.
    - ``removed_site``: the name of a site that was removed. The name is kept until an apply has turned the remaining
      site into a single-site cluster.
    - ``outdated_hosts``: hosts that have missed a change of the layout, because the applies have skipped them.
    - ``highest_folder_number``: the highest site number that a standby site or a ``survivor`` has ever used. A site's
      folder of off-site backups is named after its number.
    - ``survivor``: the host that continues alone after all other hosts were lost. It is set only while the members
      on that host are being detached from their former peers.
    """

    hosts: tuple[Host, ...]
    layers: Locations
    members: Locations
    copies: Locations
    archives: Locations
    unsettled_members: frozenset[Member] = frozenset()
    wireguard: bool = False
    transfers: tuple[Transfer, ...] = ()
    site_number: int = 1
    standby_site: str = ""
    standby_archives: Locations = field(default_factory=dict)
    removed_site: str = ""
    outdated_hosts: tuple[str, ...] = ()
    standby_number: int = 0
    highest_folder_number: int = 0
    survivor: str = ""
    debian: Debian = Debian.TRIXIE

    @property
    def sites(self) -> set[str]:
        """The names of the sites: none or two."""
        return {host.site for host in self.hosts} - {""}

    def at(self, site: str) -> "Layout":
        """Return the layout of one site as a cluster of its own, or the whole layout if ``site`` is empty."""
        if not site:
            return self
        other_hosts = {host.name for host in self.hosts if host.site != site}
        is_standby = site == self.standby_site

        def restrict(locations: Locations) -> Locations:
            site_locations = {
                key: tuple(name for name in names if name not in other_hosts) for key, names in locations.items()
            }
            return {key: names for key, names in site_locations.items() if names}

        return Layout(
            hosts=tuple(host for host in self.hosts if host.site == site),
            layers=restrict(self.layers),
            members=restrict(self.members),
            copies=restrict(self.copies),
            archives=self.standby_archives if is_standby else self.archives,
            unsettled_members=self.unsettled_members,
            wireguard=self.wireguard,
            transfers=tuple(transfer for transfer in self.transfers if transfer.target not in other_hosts),
            site_number=(self.standby_number or self.site_number + 1) if is_standby else self.site_number,
            debian=self.debian,
        )

    @property
    def host_names(self) -> set[str]:
        """The names of the hosts, including those that an unfinished apply has just removed."""
        return {host.name for host in self.hosts} | {member.host for member in self.unsettled_members}

    def settled_copies(self, component: str) -> tuple[str, ...]:
        """Return the hosts that are known to have all data of a component."""
        return tuple(
            host for host in self.copies.get(component, ()) if Member(component, host) not in self.unsettled_members
        )

    def members_missing_from(self, other: "Layout") -> frozenset[Member]:
        """Return this layout's members that are absent from ``other``, or that hold a data copy only here."""
        return frozenset(
            Member(component, host)
            for locations, other_locations in ((self.members, other.members), (self.copies, other.copies))
            for component, hosts in locations.items()
            for host in hosts
            if host not in other_locations.get(component, ())
        )


def layout_of(design: Design) -> Layout:
    """Return the layout of a cluster that matches a design."""
    spec = design.spec
    members, copies = {}, {}
    for name, engine in design.components.items():
        engine_members = design.members_of(name)
        members[name] = tuple(member.host for member in engine_members)
        if engine.membership.replicated:
            copies[name] = tuple(member.host for member in engine_members if data_folders_of(design, member))
    layers = {name: layer.hosts for name, layer in spec.layers.items()}
    layout = Layout(
        spec.hosts,
        layers,
        members,
        copies,
        archives={},
        wireguard=spec.wireguard,
        site_number=spec.site_number,
        debian=spec.debian,
    )
    covers_one_site = spec.site or not spec.sites
    if covers_one_site:
        return replace(layout, archives=_archive_locations(design))
    main_archives, standby_archives = (_archive_locations(design.at(site.name)) for site in spec.sites)
    return replace(
        layout,
        archives=main_archives,
        standby_archives=standby_archives,
        standby_site=spec.sites[1].name,
        standby_number=spec.standby_number,
        highest_folder_number=spec.standby_number if offsite_folder_of(spec) else 0,
    )


def _archive_locations(design: Design) -> Locations:
    return {
        name: locations
        for name, engine in design.components.items()
        if (locations := engine.membership.archives(design.spec, design.context_of(name).layer))
    }


def data_folders_of(design: Design, member: Member) -> tuple[str, ...]:
    """Return the folders in which a member keeps data."""
    return design.components[member.component].membership.data_folders(design.contexts[member])
