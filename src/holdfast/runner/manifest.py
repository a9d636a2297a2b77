"""Parts in the form in which they travel to a server, with the values put in at the last moment."""

from collections.abc import Mapping
from dataclasses import fields
from hashlib import sha256

from holdfast.host.certificates import RENEW_BEFORE
from holdfast.model.parts import (
    Certificate,
    Effect,
    File,
    KeyPair,
    Part,
    Secret,
    key_of,
    put_values,
    value,
    values_in,
)
from holdfast.runner.agent import Data


def is_on_servers(part: Part) -> bool:
    """Return whether a part is looked at and acted on at servers; the others only give values."""
    return not isinstance(part, Secret | KeyPair)


def to_look(part: Part, values: Mapping[str, str]) -> Data:
    """Return a part as a server needs it for looking: of a file only the digest of the wanted content."""
    data = _base(part)
    if isinstance(part, File):
        data["sha256"] = sha256(content(part, values).encode()).hexdigest()
        if certificates := left_to_server(part, values):
            data |= {"content": content(part, values), "certificates": certificates}
        else:
            del data["content"]
    if isinstance(part, Certificate):
        issuer = sha256(values[f"{part.issuer}.pem"].encode()).hexdigest()
        data |= {"issuer": issuer, "renew_s": RENEW_BEFORE.total_seconds()}
    return data


def to_act(part: Part, values: Mapping[str, str]) -> Data:
    """Return a part as a server needs it for acting, complete."""
    data = _base(part)
    if isinstance(part, File):
        data |= {"content": content(part, values), "certificates": left_to_server(part, values)}
    if isinstance(part, Certificate):
        data |= {"issuer": values[f"{part.issuer}.pem"], "pem": values[f"{part.name}.pem"]}
    return data


def _base(part: Part) -> Data:
    # No copy as `asdict` makes it: a plan asks for a thousand parts, and theirs are frozen values.
    own = {field.name: getattr(part, field.name) for field in fields(part)}
    data = {"kind": type(part).__name__.lower(), "key": key_of(part)} | own
    return data | {name: each.word for name, each in own.items() if isinstance(each, Effect)}


def content(file: File, values: Mapping[str, str]) -> str:
    """Return the content of a file with its values; what the server itself keeps stays a mark."""
    return put_values(file.content, dict(values))


def left_to_server(file: File, values: Mapping[str, str]) -> list[str]:
    """Return the names of the values in a file that only its server knows: certificates, which it renews itself."""
    return sorted(name for name in values_in(file.content) if values[name] == value(name))
