"""The places that the edge closes to a visitor without a password or a listed address, for `hooks/visits.py`."""

from collections.abc import Iterator, Mapping

from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.visits import Guard
from holdfast.core.contract.services import ServiceOptions

# The edge's options that close places, each with the value that opens a longer path again. For `allow`, false would
# read as "allow nobody".
OPENING_VALUES: Mapping[str, object] = {"passwords": False, "allow": "anybody"}


def is_opening(value: object) -> bool:
    """Return whether a rule with this value opens its place."""
    return value in OPENING_VALUES.values()


def list_guards(spec: Spec, private_path: str) -> tuple[Guard, ...]:
    """Return the guards before an application. ``private_path`` is the path of its metrics, or ""."""
    applications = map(ServiceOptions.of, spec.of_kind("app"))
    has_any_name = any(not options.domains and not options.clients for options in applications)
    guards: list[Guard] = [(("", private_path.rstrip("/")),)] if private_path else []
    for edge in spec.of_kind("edge"):
        for option in OPENING_VALUES:
            guards += _read_rules(getattr(edge.options, option, {}), has_any_name)
    return tuple(guards)


def _read_rules(rules: Mapping[str, object], has_any_name: bool) -> Iterator[Guard]:
    """Yield a guard for each rule of one option."""
    openings = [split_place(text) for text in sorted(rules) if is_opening(rules[text])]
    for domain, path in (split_place(text) for text in sorted(rules) if not is_opening(rules[text])):
        # A path is closed under every name, and so is an application that answers to any.
        closed_domain = "" if path or has_any_name else domain.removeprefix("www.")
        yield ((closed_domain, path), *(opening for opening in openings if opening[1].startswith(f"{path}/")))


def split_place(text: str) -> tuple[str, str]:
    """Return the domain of a rule's key in lower case, or "", and its path without a slash at the end."""
    domain, _, path = text.partition("/")
    return domain.lower(), f"/{path}".removesuffix("*").rstrip("/")
