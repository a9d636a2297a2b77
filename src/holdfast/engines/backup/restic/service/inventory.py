"""List the backups of files. In each location, they are in an application's own repository and the common one."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from holdfast.host.restore_tests import RestoreTest

from .backups import read_checks, select_file_backups
from .repository import Listing, list_repositories
from .settings import read_settings, repositories_in_folder


def list_file_backups(applications: Iterable[str], label: str = "", folder: str = "") -> Iterator[Listing]:
    """Yield one listing for each application and location, which joins the application's two repositories there.

    ``label`` selects one location. ``folder`` selects another site's folder in the off-site storages.
    """
    settings = read_settings()
    sources = {name: repositories_in_folder(settings.repositories_of(name, label), folder) for name in applications}
    repositories = {repository.name: repository for each in sources.values() for repository in each}
    listings = list_repositories(list(repositories.values()))
    for name, own_sources in sources.items():
        own_listings = [listing for listing in listings if listing.repository in own_sources]
        for location in dict.fromkeys(repository.label for repository in own_sources):
            parts = [listing for listing in own_listings if listing.repository.label == location]
            snapshots = (snapshot for part in parts for snapshot in part.snapshots if snapshot.application == name)
            yield Listing(
                replace(parts[0].repository, application=name),
                sorted(snapshots, key=lambda snapshot: snapshot.started_at),
                error=next((part.error for part in parts if part.error), ""),
            )


def list_backups(folder: str = "") -> list[dict[str, object]]:
    """Return the backups of files for which this host has the keys. `read_inventory` explains the result.

    With ``folder``, return the backups of another site, which are in that folder of the off-site storages.
    """
    settings, checks = read_settings(), {} if folder else read_checks()
    applications = {*settings.applications, *(each.application for each in settings.application_repositories)}
    results = list[dict[str, object]]()
    for listing in list_file_backups(sorted(applications), folder=folder):
        label = listing.repository.label
        databases = (repository for repository in settings.database_repositories if repository.label == label)
        related = (*settings.repositories_of(listing.repository.application, label), *databases)
        related_checks = [checks.get(repository.name, RestoreTest()) for repository in related]
        damage = next((check.failure_reason for check in related_checks if check.failure_reason), "")
        backups, verified_at = select_file_backups(listing.snapshots), related_checks[0].last_passed_at
        results.append({"place": label, "backups": backups, "error": listing.error or damage, "proven": verified_at})
    return results
