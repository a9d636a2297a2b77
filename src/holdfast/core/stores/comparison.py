"""Compare where the applications' data is with where a design would look for it. All functions are pure.

No edit is named here. An application starts on empty data beside its old data if it gets a new `Store`, while it or
its predecessor has left one of the same kind, in this apply or an earlier one. Either alone is harmless.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import PurePosixPath

from holdfast.common.grouping import group_by_key
from holdfast.common.text import format_list, unique
from holdfast.config.spec import ApplicationOptions, Host, Problem
from holdfast.core.contract.hooks.stores import FOLDER, Store
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout, data_folders_of

GUIDE = "docs/how-to/move-data.md"


def stores_of(design: Design) -> tuple[Store, ...]:
    """Return the stores of all applications in a design."""
    return tuple(
        _locate(design, store)
        for name, engine in design.components.items()
        for store in engine.membership.stores(design.context_of(name))
    )


def _locate(design: Design, store: Store) -> Store:
    """Add the hosts that have a store's data, and the folder in which a server keeps it."""
    if store.is_local:
        hosts = _application_hosts(design, store)
        return replace(store, hosts=hosts, is_split=len(hosts) > 1)
    folders = {member.host: data_folders_of(design, member) for member in design.members_of(store.server)}
    hosts = tuple(design.spec.host(name) for name in folders if folders[name])
    if hosts and store.kind != FOLDER:
        store = replace(store, place="@".join(filter(None, (store.place, folders[hosts[0].name][0]))))
    return replace(store, hosts=hosts)


def _application_hosts(design: Design, store: Store) -> tuple[Host, ...]:
    return tuple(map(design.spec.host, design.spec.layers[store.application].hosts))


def _has_host(hosts: tuple[Host, ...], host: Host) -> bool:
    """Return whether a host is among ``hosts``, possibly with another name or another address."""
    return any(other.name == host.name or other.address == host.address for other in hosts)


def _are_nested(first: str, second: str) -> bool:
    return PurePosixPath(first).is_relative_to(second) or PurePosixPath(second).is_relative_to(first)


@dataclass(frozen=True)
class StoreComparison:
    """The ``recorded`` stores of earlier applies, beside those of ``design``.

    - ``layout``: what runs where now; None if nothing does.
    - ``excluded_hosts``: the hosts that the operator has left out with ``--without``.
    - ``is_in_repair``: whether servers were lost. Their local folders are then restored or given up, not left.
    """

    recorded: tuple[Store, ...]
    design: Design
    layout: Layout | None
    excluded_hosts: frozenset[str] = frozenset()
    is_in_repair: bool = False

    @cached_property
    def wanted(self) -> tuple[Store, ...]:
        """The stores of the design."""
        return stores_of(self.design)

    @cached_property
    def _has_lost_servers(self) -> bool:
        """Whether this is a repair, or the start of only new servers, which get the data from off-site backups."""
        has_old_host = any(_has_host(self.design.spec.hosts, host) for old in self.recorded for host in old.hosts)
        return self.is_in_repair or (not self.layout and not has_old_host and bool(self.design.state_copies()))

    def find_problems(self) -> Iterator[Problem]:
        """Yield a problem for each application that would start on empty data without the file's consent."""
        refused = (new for new in self.wanted if self._left_for(new) and not self._is_accepted(new))
        for application, stores in group_by_key((new.application, new) for new in refused).items():
            new_labels = unique(new.label for new in stores)
            old_labels = unique(old.label for new in stores for old in self._left_for(new))
            accepted = ApplicationOptions.of(self.design.spec.layers[application]).start_empty
            message = (
                f"{application} would start on empty data in {format_list(new_labels, limit=12)}, "
                f"while the old data stays in {format_list(old_labels, limit=12)}"
            )
            hint = (
                f"undo the edit; or export the data with the previous file, and import it afterwards ({GUIDE}). "
                f"For that, or to start empty, write `start_empty: [{', '.join((*accepted, *new_labels))}]`"
            )
            yield Problem(("layers", application), message, hint, on_key=True)

    def stores_during_apply(self) -> tuple[Store, ...]:
        """Return the record for an unfinished apply, after which either the new file or the old one may follow."""
        given_up = {old for new in self.wanted if self._is_accepted(new) for old in self._left_for(new)}
        old_stores = (replace(old, is_given_up=True) if old in given_up else old for old in self.recorded)
        return (*old_stores, *(new for new in self.wanted if not self._sources_of(new)))

    def stores_after_apply(self) -> tuple[Store, ...]:
        """Return the record for a finished apply. It keeps the stores that were left and that nothing replaces."""
        new_stores = (
            replace(new, is_split=any(store.is_split for store in (new, *self._sources_of(new))))
            for new in self.wanted
        )
        left_stores = (old for old in self.stores_during_apply() if not old.is_given_up and self._is_left(old))
        return (*new_stores, *(replace(old, is_used=False) for old in left_stores))

    def _is_accepted(self, new: Store) -> bool:
        return new.label in ApplicationOptions.of(self.design.spec.layers[new.application]).start_empty

    def _left_for(self, new: Store) -> list[Store]:
        """Return the stores with old data that an empty store would replace; none if ``new`` is not empty."""
        if self._sources_of(new):
            return []
        # A server without a data folder, such as memcached, leaves nothing behind.
        candidates = (old for old in self.recorded if old.kind == new.kind and (old.hosts or not old.server))
        return [old for old in candidates if not old.is_given_up and self._is_replaced(old, new)]

    def _is_replaced(self, old: Store, new: Store) -> bool:
        if old.application == new.application:
            return self._is_left(old)
        if self.layout and new.application in self.layout.layers:
            return False
        if old.application in self.design.spec.layers:
            # The old name may have gone to another program.
            own_code = {store.code for store in self.wanted if store.application == old.application}
            return old.code == new.code and old.code not in own_code
        # Within one edit, a new name cannot be told from a new application.
        return old.is_used or old.code == new.code or not set(old.routes).isdisjoint(new.routes)

    def _is_left(self, old: Store) -> bool:
        return not any(self._has_data_of(new, old) for new in self.wanted)

    def _sources_of(self, new: Store) -> list[Store]:
        return [old for old in self.recorded if self._has_data_of(new, old)]

    def _has_data_of(self, new: Store, old: Store) -> bool:
        """Return whether the data of ``old`` will be in ``new``, because it is there or an apply takes it there."""
        if (new.application, new.kind) != (old.application, old.kind):
            return False
        if old.is_local:
            return bool(new.own_path) and _are_nested(old.place, new.own_path) and self._keeps_hosts(new, old)
        # The members of a running server copy their data to its new hosts.
        is_copied = self._has_lost_servers or (self.layout is not None and new.server in self.layout.copies)
        has_same_hosts = not old.hosts or any(_has_host(new.hosts, host) for host in old.hosts)
        return new.place == old.place and (is_copied or has_same_hosts)

    def _keeps_hosts(self, new: Store, old: Store) -> bool:
        """Return whether an application's hosts are still those that have the files of a local folder."""
        if self.is_in_repair:
            return True
        hosts = _application_hosts(self.design, new)
        leaving = {host.name for host in old.hosts if not _has_host(hosts, host)}
        if len(leaving) == len(old.hosts):
            return False
        if not new.is_local or all(_has_host(old.hosts, host) for host in hosts):
            return True
        # A further host has an empty folder. That is as meant only where each host had its own files before.
        return old.is_split and leaving <= self.excluded_hosts
