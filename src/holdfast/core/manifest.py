"""Serialize parts (the packages, files, units and so on of a design) for requests to a server.

This is the only module that replaces placeholders by their values, such as passwords.
"""

from collections.abc import Mapping
from dataclasses import fields
from hashlib import sha256

from holdfast.core.agent import Data
from holdfast.core.contract.parts import (
    Certificate,
    Effect,
    File,
    KeyPair,
    Part,
    Program,
    Secret,
    fill_values,
    key_of,
    value_mark,
    values_in,
)
from holdfast.core.contract.programs import program_sources
from holdfast.core.service.variables import variable_digests
from holdfast.host.certificates import RENEW_BEFORE
from holdfast.host.comments import settings_digest


def is_on_servers(part: Part) -> bool:
    """Return whether a part is installed on servers. Secrets and key pairs only supply values for placeholders."""
    return not isinstance(part, Secret | KeyPair)


def serialize_for_look(part: Part, values: Mapping[str, str]) -> Data:
    """Serialize a part for a ``look`` request, in which the server only compares it with what is installed.

    A file is sent as the digest of its content, unless the server must fill in placeholders first. For an environment
    file, the digest of each variable is sent too.
    """
    data = _serialize(part)
    if isinstance(part, File):
        data |= _content_digests(part, values)
        if certificates := server_side_values(part, values):
            data |= {"content": render_content(part, values), "certificates": certificates}
        else:
            del data["content"]
        if part.path.endswith(".env"):
            data["variables"] = variable_digests(render_content(part, values))
    if isinstance(part, Certificate):
        issuer = sha256(values[f"{part.issuer}.pem"].encode()).hexdigest()
        data |= {"issuer": issuer, "renew_s": RENEW_BEFORE.total_seconds()}
    return data


def serialize_for_act(part: Part, values: Mapping[str, str]) -> Data:
    """Serialize a part with its full content for an ``act`` request, in which the server applies it."""
    data = _serialize(part)
    if isinstance(part, File):
        data |= {"content": render_content(part, values), "certificates": server_side_values(part, values)}
        data |= _content_digests(part, values)
    if isinstance(part, Certificate):
        data |= {"issuer": values[f"{part.issuer}.pem"], "pem": values[f"{part.name}.pem"]}
    if isinstance(part, Program):
        data["sources"] = program_sources()
    return data


def _content_digests(file: File, values: Mapping[str, str]) -> Data:
    """Return the digests by which a server compares a file.

    ``sha256`` covers the whole content. ``settings_sha256`` leaves out the comment lines, so that the file's unit is
    not reloaded or restarted if only comments have changed. It is omitted if the file has no unit, or has values that
    only the server knows.
    """
    content = render_content(file, values)
    digests = {"sha256": sha256(content.encode()).hexdigest()}
    if file.unit and not server_side_values(file, values):
        digests["settings_sha256"] = settings_digest(content)
    return digests


def _serialize(part: Part) -> Data:
    # Avoid the deep copy of `asdict`: a plan serializes a thousand parts, and their fields are immutable.
    attributes = {field.name: getattr(part, field.name) for field in fields(part)}
    data = {"kind": type(part).__name__.lower(), "key": key_of(part)} | attributes
    return data | {name: attribute.label for name, attribute in attributes.items() if isinstance(attribute, Effect)}


def render_content(file: File, values: Mapping[str, str]) -> str:
    """Return a file's content with its values filled in; values that only the server has remain placeholders."""
    return fill_values(file.content, dict(values))


def server_side_values(file: File, values: Mapping[str, str]) -> list[str]:
    """Return the names of the placeholders that the server fills in: its certificates and its own host names."""
    return sorted(name for name in values_in(file.content) if values[name] == value_mark(name))
