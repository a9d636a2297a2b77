"""What `check` and `describe` say about every database, from its engine's guarantees; where a restore begins."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from holdfast.model.component import Context
from holdfast.model.contract import Rules
from holdfast.model.guarantees import Feature, Guarantees
from holdfast.model.member import Member
from holdfast.model.note import Note, Topic
from holdfast.model.probes import Reading, State
from holdfast.model.spec import Durability, Finding, Layer, Problem, Spec


def database_rules(guarantees: Callable[[Spec, Layer], Guarantees], own: Rules) -> Rules:
    """Return an engine's own rules, and with them all that follows from its guarantees."""

    def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
        given = guarantees(spec, layer)
        found = (*_weaknesses(spec, given), *_trusted(spec, layer, given), *own.weaknesses(spec, layer))
        if not spec.of_kind("backup"):
            what = "the database is in no backup: what somebody deletes is gone on all of its servers"
            found += (Finding(what, f"layers.{layer.name}", "add backup: {} under layers"),)
        which = f"{layer.name}: " if len(spec.of_kind(layer.kind)) > 1 else ""
        return tuple(replace(each, what=which + each.what) for each in found)

    def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
        given = guarantees(spec, layer)
        return (
            *own.check(spec, layer),
            *_too_slow(spec, given),
            *_unguarded(spec, layer, given),
            *_exposed(spec, layer, given),
        )

    return replace(
        own,
        check=check,
        weaknesses=weaknesses,
        notes=lambda spec, layer: _notes(spec, guarantees(spec, layer)),
        guarantees=guarantees,
    )


def _too_slow(spec: Spec, given: Guarantees) -> Iterator[Problem]:
    takes_s, promised_s = given.failover_s, spec.promises.rto_s
    if len(given.copies) > 1 and promised_s < takes_s:
        message = f"rto is {promised_s:g} s, but writes stop for up to {takes_s:g} s when the leader's host dies"
        yield Problem(("promises", "rto"), message, f"promise {takes_s:g}s or more{given.sooner}")


def _unguarded(spec: Spec, database: Layer, given: Guarantees) -> Iterator[Problem]:
    """Yield the limits that applications set for their migrations, where nothing would keep them."""
    for layer in _applications(spec, database) if Feature.MIGRATION_GUARD in given.lacks else ():
        if "longest_lock" in layer.options.model_fields_set:
            message = f"longest_lock has no effect. {given.lacks[Feature.MIGRATION_GUARD]}".removesuffix(".")
            yield Problem(("layers", layer.name, "longest_lock"), message, "remove it", on_key=True)


def _applications(spec: Spec, database: Layer) -> list[Layer]:
    return [each for each in spec.of_kind("app") if getattr(each.options, "database", "") in ("", database.name)]


def _not_isolated(spec: Spec, database: Layer, given: Guarantees) -> str:
    """Say which applications share a database that cannot keep them apart; "" if none do."""
    names, why = [each.name for each in _applications(spec, database)], given.lacks.get(Feature.ISOLATION)
    who = f"{len(names)} applications" if names[3:] else " and ".join(names)
    return f"{who} share {database.name}. {why}".removesuffix(".") if why and names[1:] else ""


def _exposed(spec: Spec, database: Layer, given: Guarantees) -> Iterator[Problem]:
    if (what := _not_isolated(spec, database, given)) and not getattr(database.options, "mutual_trust", False):
        hint = "write mutual_trust: true to accept that, or give all but one another database (or database: none)"
        yield Problem(("layers", database.name), what, hint, on_key=True)


def _trusted(spec: Spec, database: Layer, given: Guarantees) -> Iterator[Finding]:
    if what := _not_isolated(spec, database, given):
        yield Finding(what, f"layers.{database.name}", "give sites of different owners a cluster each")


def _weaknesses(spec: Spec, given: Guarantees) -> Iterator[Finding]:
    zones = {spec.host(name).zone for name in given.copies}
    if len(given.copies) == 1:
        (host,) = given.copies
        what = f"the database runs on {host} only: losing it stops all reads and writes and may lose the data"
        yield Finding(what, host, "give the database three hosts")
    elif len(zones) == 1:
        zone = zones.pop()
        yield Finding(f"all copies of the database are in zone {zone}", zone, "move a database host to another zone")
    if spec.promises.durability is not Durability.AVAILABILITY and Feature.DURABILITY_MODES in given.lacks:
        what = f"durability {spec.promises.durability} has no effect. {given.lacks[Feature.DURABILITY_MODES]}"
        yield Finding(what.removesuffix("."), "promises", "choose durability availability, or another engine")


def _notes(spec: Spec, given: Guarantees) -> Iterator[Note]:
    replicated, backups = len(given.copies) > 1, spec.of_kind("backup")
    alone = Note(Topic.ARCHITECTURE, f"{given.engine} runs on one server, without a replica.")
    yield from given.notes if replicated else (alone,)
    for matters, topic, *features in (
        (spec.promises.durability is not Durability.AVAILABILITY, Topic.RISKS, Feature.DURABILITY_MODES),
        (replicated, Topic.RISKS, Feature.LARGE_CHANGES, Feature.SESSION_DRAIN),
        (backups, Topic.BACKUPS, Feature.EXACT_RESTORE, Feature.RELEASE_ROLLBACK),
        (spec.sources, Topic.RISKS, Feature.MIGRATION_GUARD),
        (spec.sites, Topic.RISKS, Feature.STANDBY_REWIND, Feature.COUNTED_LOSS),
    ):
        yield from (Note(topic, text) for text in given.limits(*features) if matters)


def restored_first(contexts: Iterable[Context], readings: Mapping[Member, Reading], leader: str) -> str:
    """Return the host that is restored first: one that does not lead and is healthy, if possible."""
    sick = {each.host.name: readings[each.member].state is not State.OK for each in contexts}
    return min(sick, key=lambda host: (host == leader, sick[host], host))
