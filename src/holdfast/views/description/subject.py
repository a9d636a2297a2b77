"""Subject: the facts from which every sentence of the document is derived."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from holdfast.design.design import Design
from holdfast.design.failures import Cost, cost_of, double_failures, single_failures
from holdfast.design.planning.proposal import Proposal
from holdfast.model.monitoring import MonitoringOptions
from holdfast.model.note import Topic
from holdfast.model.spec import Finding, Layer, SiteOptions, Spec
from holdfast.model.storage import BackupOptions, Repository, repositories
from holdfast.moving.plan import Move
from holdfast.runner.runs import RunSummary
from holdfast.views.picture import rows, system_components
from holdfast.views.text import unique


@dataclass(frozen=True, slots=True)
class Record:
    """A run, and the results that it has kept."""

    run: RunSummary
    results: Mapping[str, Any]

    @property
    def day(self) -> str:
        """The date on which it began, in UTC."""
        return self.run.begun.partition("T")[0]


@dataclass(frozen=True)
class Subject:
    """A design with all that is known about it. ``proposal``: None without answers. ``moves``: by application."""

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
        """What each single failure costs, as in `holdfast check --failures`."""
        return tuple(cost_of(self.main, each) for each in single_failures(self.main))

    @property
    def servers(self) -> tuple[Cost, ...]:
        """The failures of one server."""
        return tuple(each for each in self.costs if len(each.failure.hosts) == 1)

    @property
    def zones(self) -> tuple[Cost, ...]:
        """The failures of a zone with several servers."""
        return tuple(each for each in self.costs if len(each.failure.hosts) > 1)

    @cached_property
    def pairs(self) -> tuple[Cost, ...]:
        """The failures of two servers at once."""
        found = (each for each in double_failures(self.main) if each.hosts == set(each.parts))
        return tuple(cost_of(self.main, each) for each in found)

    @property
    def backup(self) -> BackupOptions | None:
        """How backups are made; None without any."""
        return next(map(BackupOptions.of, self.spec.of_kind("backup")), None)

    @property
    def repositories(self) -> tuple[Repository, ...]:
        """The places that keep backups."""
        return tuple(each for layer in self.spec.of_kind("backup") for each in repositories(self.spec, layer))

    @property
    def offsite(self) -> tuple[str, ...]:
        """Those of them that outlive all servers."""
        return tuple(each.place for each in self.repositories if each.elsewhere)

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
        """What the folders hold."""
        return "working files" if self.has_bucket else "uploads"

    @property
    def alerts_somebody(self) -> bool:
        """Whether a person hears of a failure."""
        return any(MonitoringOptions.of(layer).alerts_somebody for layer in self.spec.layers.values())

    def notes(self, topic: Topic) -> tuple[str, ...]:
        """Return what the engines say about a topic, from the edge down."""
        layers = {member.component: context.layer for member, context in self.main.contexts.items()}
        names = (*rows(self.main), *system_components(self.main))
        found = (self.main.components[name].rules.notes(self.spec, layers[name]) for name in names)
        return unique(note.text for notes in found for note in notes if note.topic is topic)
