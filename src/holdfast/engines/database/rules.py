"""Rules that all database engines share: checks of the cluster file, and the choice of a host to restore."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from holdfast.common.finding import Finding, Severity
from holdfast.config.options.promises import Durability
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.component import Rules
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.guarantees import Feature, Guarantees
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State


def database_rules(guarantees: Callable[[Spec, Layer], Guarantees], engine_rules: Rules) -> Rules:
    """Return an engine's rules, extended by the checks and weaknesses that follow from its guarantees."""

    def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
        engine_guarantees = guarantees(spec, layer)
        findings = (
            *_find_durability_weaknesses(spec, engine_guarantees),
            *_find_isolation_weaknesses(spec, layer, engine_guarantees),
            *engine_rules.weaknesses(spec, layer),
        )
        if not spec.of_kind("backup"):
            message = "the database has no backup: data deleted by mistake cannot be recovered"
            findings += (Finding(message, f"layers.{layer.name}", "remove `backup: false`"),)
        prefix = f"{layer.name}: " if len(spec.of_kind(layer.kind)) > 1 else ""
        return tuple(replace(finding, message=prefix + finding.message) for finding in findings)

    def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
        engine_guarantees = guarantees(spec, layer)
        return (
            *engine_rules.check(spec, layer),
            *_check_rto(spec, engine_guarantees),
            *_check_migration_guard(spec, layer, engine_guarantees),
            *_check_isolation(spec, layer, engine_guarantees),
        )

    return replace(engine_rules, check=check, weaknesses=weaknesses, guarantees=guarantees)


def _check_rto(spec: Spec, engine_guarantees: Guarantees) -> Iterator[Problem]:
    failover_s, promised_s = engine_guarantees.failover_s, spec.promises.rto_s
    if len(engine_guarantees.data_hosts) > 1 and promised_s < failover_s:
        message = f"`rto` is {promised_s:g} s, but writes stop for up to {failover_s:g} s when the leader's host dies"
        hint = f"promise {failover_s:g}s or more{engine_guarantees.failover_advice}"
        yield Problem(("promises", "rto"), message, hint)


def _check_migration_guard(spec: Spec, database: Layer, engine_guarantees: Guarantees) -> Iterator[Problem]:
    """Yield a problem for each application that sets ``longest_lock`` although the engine cannot enforce it."""
    if Feature.MIGRATION_GUARD not in engine_guarantees.missing_features:
        return
    for layer in _applications_using(spec, database):
        if "longest_lock" in layer.options.model_fields_set:
            explanation = engine_guarantees.missing_features[Feature.MIGRATION_GUARD]
            message = f"`longest_lock` has no effect. {explanation}".removesuffix(".")
            yield Problem(("layers", layer.name, "longest_lock"), message, "remove it", on_key=True)


def _applications_using(spec: Spec, database: Layer) -> list[Layer]:
    return [app for app in spec.of_kind("app") if getattr(app.options, "database", "") in ("", database.name)]


def _describe_missing_isolation(spec: Spec, database: Layer, engine_guarantees: Guarantees) -> str:
    """Return a message naming the applications that share a database without isolation, or "" if none do."""
    names = [app.name for app in _applications_using(spec, database)]
    reason = engine_guarantees.missing_features.get(Feature.ISOLATION)
    if not reason or len(names) < 2:
        return ""
    subject = f"{len(names)} applications" if len(names) > 3 else " and ".join(names)
    return f"{subject} share {database.name}. {reason}".removesuffix(".")


def _advise_own_layers(database: Layer) -> str:
    example = f"`NAME: {{kind: database, engine: {database.engine}}}`"
    return f"add a layer {example} for each application, and give the application `database: NAME`"


def _check_isolation(spec: Spec, database: Layer, engine_guarantees: Guarantees) -> Iterator[Problem]:
    message = _describe_missing_isolation(spec, database, engine_guarantees)
    if message and not getattr(database.options, "mutual_trust", False):
        hint = f"{_advise_own_layers(database)} or `database: none`; or allow the sharing with `mutual_trust: true`"
        yield Problem(("layers", database.name), message, hint, on_key=True)


def _find_isolation_weaknesses(spec: Spec, database: Layer, engine_guarantees: Guarantees) -> Iterator[Finding]:
    if message := _describe_missing_isolation(spec, database, engine_guarantees):
        yield Finding(
            message,
            f"layers.{database.name}",
            f"if the applications have different owners, {_advise_own_layers(database)}",
        )


def _find_durability_weaknesses(spec: Spec, engine_guarantees: Guarantees) -> Iterator[Finding]:
    zones = {spec.host(name).zone for name in engine_guarantees.data_hosts}
    if len(engine_guarantees.data_hosts) == 1:
        (host,) = engine_guarantees.data_hosts
        message = f"the database runs on {host} only: losing it stops all reads and writes and may lose the data"
        yield Finding(message, host, "give the database three hosts")
    elif len(zones) == 1:
        zone = zones.pop()
        yield Finding(f"all copies of the database are in zone {zone}", zone, "move a database host to another zone")


def ask_for_durability(layer: Layer, data_hosts: Iterable[str]) -> Problem:
    """Return the problem of a layer that has no spare replica, in a file that chooses no durability."""
    message = (
        f"{layer.name} has no spare replica on {', '.join(data_hosts)}: "
        "when a host dies, its commits must either wait or go on with fewer copies"
    )
    hint = (
        "add a database host, or choose: `promises: {durability: protection}` waits, "
        "and `promises: {durability: availability}` goes on"
    )
    return Problem(("layers", layer.name), message, hint, on_key=True)


def find_lone_commit_weaknesses(
    durability: Durability, data_hosts: Iterable[str], *, has_spare_replica: bool
) -> Iterator[Finding]:
    """Report a durability that stops writes when one host is lost, or that risks them without need."""
    if durability is Durability.PROTECTION and not has_spare_replica:
        message = "with `durability: protection` and no spare replica, losing any one database host stops all writes"
        yield Finding(message, ", ".join(data_hosts), "add a database host, or set `durability: availability`")
    if durability is Durability.AVAILABILITY and has_spare_replica:
        message = "with `durability: availability`, a leader without replicas acknowledges commits on one disk"
        yield Finding(message, "promises", "remove `durability`", Severity.LOW)


def choose_first_restore_host(contexts: Iterable[Context], readings: Mapping[Member, Reading], leader: str) -> str:
    """Return the host to restore first: preferably a healthy one other than the leader."""
    is_unhealthy = {context.host.name: readings[context.member].state is not State.OK for context in contexts}
    return min(is_unhealthy, key=lambda host: (host == leader, is_unhealthy[host], host))
