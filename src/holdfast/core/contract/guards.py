"""The places that the edge closes to a visitor without a password or a listed address, for `hooks/visits.py`."""

from collections.abc import Iterator, Mapping

from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.visits import Guard
from holdfast.core.contract.services import ServiceOptions

_ACCESS_OPTIONS = ("passwords", "allow")


def list_guards(spec: Spec, private_path: str) -> tuple[Guard, ...]:
    """Return the guards before an application. ``private_path`` is the path of its metrics, or ""."""
    applications = map(ServiceOptions.of, spec.of_kind("app"))
    has_any_name = any(not options.domains and not options.clients for options in applications)
    guards: list[Guard] = [(("", private_path.rstrip("/")),)] if private_path else []
    for edge in spec.of_kind("edge"):
        for option in _ACCESS_OPTIONS:
            guards += _read_rules(getattr(edge.options, option, {}), has_any_name)
    return tuple(guards)


def _read_rules(rules: Mapping[str, object], has_any_name: bool) -> Iterator[Guard]:
    """Yield a guard for each rule of one option. A rule with the value False opens a longer path again."""
    openings = [_split_place(text) for text in sorted(rules) if rules[text] is False]
    for domain, path in (_split_place(text) for text in sorted(rules) if rules[text] is not False):
        # A path is closed under every name, and so is an application that answers to any.
        closed_domain = "" if path or has_any_name else domain.removeprefix("www.")
        yield ((closed_domain, path), *(opening for opening in openings if opening[1].startswith(f"{path}/")))


def _split_place(text: str) -> tuple[str, str]:
    domain, _, path = text.partition("/")
    return domain.lower(), f"/{path}".removesuffix("*").rstrip("/")
