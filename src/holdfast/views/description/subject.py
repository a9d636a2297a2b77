"""Subject: the facts from which every sentence of the document is derived."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from holdfast.design.design import Design
from holdfast.design.failures import Cost, cost_of, double_failures, single_failures
from holdfast.design.planning.proposal import Proposal
from holdfast.model.finding import Finding
from holdfast.model.monitoring import MonitoringOptions
from holdfast.model.note import Topic
from holdfast.model.spec import Layer, SiteOptions, Spec
from holdfast.model.storage import BackupOptions, Repository, repositories
from holdfast.moving.plan import Move
from holdfast.runner.runs import RunSummary
from holdfast.views.picture import row_components, system_components
from holdfast.views.text import unique


@dataclass(frozen=True, slots=True)
class Record:
    """A run and its stored results."""

    run: RunSummary
    results: Mapping[str, Any]

    @property
    def day(self) -> str:
        """The date on which the run began, in UTC."""
        return self.run.begun.partition("T")[0]


@dataclass(frozen=True)
class Subject:
    """A design with its findings, proposal and test records.

    ``proposal`` is None if there are no answers to `holdfast init`. ``moves`` is keyed by application.
    """

    design: Design
    findings: tuple[Finding, ...] = ()
    proposal: Proposal | None = None
    records: tuple[Record, ...] = ()
    moves: Mapping[str, Move] = field(default_factory=dict)

    @cached_property
    def main(self) -> Design:
        """The design without its standby site."""
        sites = self.design.spec.sites
        return self.design.at(sites[0].name if sites else "")

    @property
    def spec(self) -> Spec:
        """The spec of the main site; its ``other`` is the standby site."""
        return self.main.spec

    @property
    def alone(self) -> bool:
        """Whether the main site is a single server."""
        return len(self.spec.hosts) == 1

    @cached_property
    def costs(self) -> tuple[Cost, ...]:
        """The cost of each single failure, as in `holdfast check --failures`."""
        return tuple(cost_of(self.main, failure) for failure in single_failures(self.main))

    @property
    def servers(self) -> tuple[Cost, ...]:
        """The costs of losing one server."""
        return tuple(cost for cost in self.costs if len(cost.failure.hosts) == 1)

    @property
    def zones(self) -> tuple[Cost, ...]:
        """The costs of losing a zone that has several servers."""
        return tuple(cost for cost in self.costs if len(cost.failure.hosts) > 1)

    @cached_property
    def pairs(self) -> tuple[Cost, ...]:
        """The costs of losing two servers at once."""
        failures = (failure for failure in double_failures(self.main) if failure.hosts == set(failure.parts))
        return tuple(cost_of(self.main, failure) for failure in failures)

    @property
    def backup(self) -> BackupOptions | None:
        """The backup options, or None if there is no backup layer."""
        return next(map(BackupOptions.of, self.spec.of_kind("backup")), None)

    @property
    def repositories(self) -> tuple[Repository, ...]:
        """The backup repositories."""
        return tuple(repo for layer in self.spec.of_kind("backup") for repo in repositories(self.spec, layer))

    @property
    def offsite(self) -> tuple[str, ...]:
        """The locations of the repositories that survive the loss of all servers."""
        return tuple(repo.place for repo in self.repositories if repo.elsewhere)

    @property
    def databases(self) -> tuple[Layer, ...]:
        """The layers that are databases."""
        return self.spec.of_kind("database")

    @property
    def folders(self) -> tuple[tuple[str, Layer | None], ...]:
        """The applications' folders for uploads, each with the layer that shares it."""
        sites = (layer.options for layer in self.spec.layers.values() if isinstance(layer.options, SiteOptions))
        return tuple(
            (name, self.spec.layers.get(site.shared_files(self.spec).get(name, "")))
            for site in sites
            for name in site.files
        )

    @property
    def has_bucket(self) -> bool:
        """Whether uploads are in object storage, where the cluster neither keeps them nor backs them up."""
        return bool(self.proposal and self.proposal.load.bucket_gb)

    @property
    def files(self) -> str:
        """The term for the folders' contents: "working files" or "uploads"."""
        return "working files" if self.has_bucket else "uploads"

    @property
    def alerts_somebody(self) -> bool:
        """Whether alerts have a receiver."""
        return any(MonitoringOptions.of(layer).alerts_somebody for layer in self.spec.layers.values())

    def notes(self, topic: Topic) -> tuple[str, ...]:
        """Return the engines' notes on a topic, ordered from the edge down."""
        layers = {member.component: context.layer for member, context in self.main.contexts.items()}
        names = (*row_components(self.main), *system_components(self.main))
        all_notes = (self.main.components[name].rules.notes(self.spec, layers[name]) for name in names)
        return unique(note.text for notes in all_notes for note in notes if note.topic is topic)
