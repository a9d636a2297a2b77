"""The facts about a cluster, as input for the design document and the go-live checklist."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from holdfast.common.finding import Finding
from holdfast.config.options.storage import BackupOptions, repositories
from holdfast.config.spec import ApplicationOptions, Spec
from holdfast.core.contract.hooks.monitoring import MonitoringOptions
from holdfast.core.design.design import Design
from holdfast.features.init.planning.proposal import Proposal
from holdfast.state.history import RunSummary


@dataclass(frozen=True, slots=True)
class RunRecord:
    """A run and its stored results."""

    run: RunSummary
    results: Mapping[str, Any]

    @property
    def day(self) -> str:
        """The date on which the run began, in UTC."""
        return self.run.begun.partition("T")[0]


@dataclass(frozen=True)
class Subject:
    """The cluster that a document or checklist describes.

    - ``findings``: the weaknesses of the design.
    - ``proposal``: the assessment of the answers given to `holdfast init`, or None if there are no answers.
    - ``records``: the earlier runs in the cluster's folder, with their results.
    """

    design: Design
    findings: tuple[Finding, ...] = ()
    proposal: Proposal | None = None
    records: tuple[RunRecord, ...] = ()

    @cached_property
    def main_design(self) -> Design:
        """The design without its standby site."""
        return self.design.at_main_site()

    @property
    def spec(self) -> Spec:
        """The spec of the main site. Its field ``other_site`` describes the standby site."""
        return self.main_design.spec

    @property
    def backup(self) -> BackupOptions | None:
        """The backup options, or None if there is no backup layer."""
        return next(map(BackupOptions.of, self.spec.of_kind("backup")), None)

    @property
    def offsite_locations(self) -> tuple[str, ...]:
        """The locations of the repositories that survive the loss of all servers."""
        all_repositories = (repo for layer in self.spec.of_kind("backup") for repo in repositories(self.spec, layer))
        return tuple(repo.location for repo in all_repositories if repo.offsite)

    @property
    def stores_data(self) -> bool:
        """Whether the cluster has a database or a folder for uploads."""
        has_files = any(ApplicationOptions.of(layer).kept_folders for layer in self.spec.of_kind("app"))
        return has_files or bool(self.spec.of_kind("database"))

    @property
    def has_alert_receiver(self) -> bool:
        """Whether alerts have a receiver."""
        return any(MonitoringOptions.of(layer).has_alert_receiver for layer in self.spec.layers.values())
