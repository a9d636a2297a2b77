"""Read the user's small files, such as certificates, and let each component validate the files that it uses."""

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from pathlib import PurePath

from holdfast.common.finding import Finding
from holdfast.config.decoding import ENCODING_HINT
from holdfast.config.errors import SourceError
from holdfast.config.fields import quote_input
from holdfast.config.options.folders import is_system_path
from holdfast.config.spec import Problem, Source, Spec
from holdfast.core.contract.component import Component

ReadText = Callable[[str], str]


def check_user_files(
    spec: Spec, components: Mapping[str, Component], read: ReadText, now: datetime
) -> Iterator[Problem | Finding]:
    """Yield the problems and findings for the files named in a valid spec. ``read`` may raise SourceError."""
    yield from _mail_file_problems(spec, read)
    for layer in spec.layers.values():
        component = components[layer.engine]
        texts: dict[str, str] = {}
        file_paths = component.rules.files(layer)
        for key, path in file_paths.items():
            try:
                texts[key] = read(path)
            except SourceError as error:
                steps = _split_option_key(key)
                option_path = ("layers", layer.name, *steps)
                message, hint = _unreadable_file_message(key, path, error)
                yield Problem(option_path, f"{steps[-1]} of layer {layer.name}: {message}", hint)
        if len(texts) == len(file_paths):
            yield from component.rules.check_files(spec, layer, texts, now)


def list_named_files(spec: Spec, components: Mapping[str, Component]) -> set[str]:
    """Return the paths of the keys, passwords and other small files that a cluster file names."""
    names = {name for layer in spec.layers.values() for name in components[layer.engine].rules.files(layer).values()}
    names |= {secret.file for secret in spec.mail.secrets.values()} if spec.mail else set()
    return set(filter(None, (*names, spec.ssh.key)))


def _split_option_key(key: str) -> list[str | int]:
    """Split the key of a nested option, such as "to.0.s3.ca", into mapping keys and list indexes.

    A key that ends with a path or a domain, such as "settings.config/app.ini", is split only at its first dot.
    """
    steps = key.split(".", maxsplit=1) if "/" in key or key.startswith("passwords.") else key.split(".")
    return [int(step) if step.isdigit() else step for step in steps]


def _unreadable_file_message(option: str, path: str, error: SourceError) -> tuple[str, str]:
    """Return the message and hint for an unreadable file.

    The path is not shown if the user may have written the secret itself in its place.
    """
    hint = "this option takes the name of a file beside the cluster file: put the secret there"
    if error.hint == ENCODING_HINT:
        hint = error.hint
    if option.endswith("password"):
        return f"the file with the password {error.message}", hint
    looks_like_url_key_or_token = re.search(r"://|-----BEGIN|^(?=.*\d)[\w+/=-]{20,}$", path)
    if looks_like_url_key_or_token:
        return f"the file {error.message}", hint
    return f"{quote_input(path)} {error.message}", error.hint


def source_folder_findings(
    source: Source, folder: PurePath, cluster_file: PurePath, exclude: tuple[str, ...]
) -> Iterator[Finding]:
    """Yield a finding if the source folder holds more than the application. Both paths must be resolved."""
    location, remedy = f"layers.{source.name}.source", "give the application a folder of its own"
    # If `exclude` is set, the user has already decided which files are uploaded, and needs no warning.
    if cluster_file.is_relative_to(folder) and not exclude:
        message = f"{quote_input(source.path)} also contains the cluster file: the whole folder goes to the servers"
        yield Finding(
            message, location, f"{remedy}, or add `exclude`. (The cluster file and its keys are always excluded.)"
        )
    elif is_system_path(str(folder)) and not folder.is_relative_to(cluster_file.parent):
        message = (
            f"{quote_input(source.path)} is a system or home folder of this computer: all of it goes to the servers"
        )
        yield Finding(message, location, remedy)


def login_key_findings(path: str, text: str) -> Iterator[Finding]:
    """Yield a finding if the SSH key file contains no private key."""
    if "PRIVATE KEY-----" not in text:
        yield Finding(
            f"{quote_input(path)} holds no private key",
            "ssh.key",
            "give the path of a key, such as ~/.ssh/id_ed25519",
        )


def _mail_file_problems(spec: Spec, read: ReadText) -> Iterator[Problem]:
    if not spec.mail:
        return
    for option, secret in spec.mail.secrets.items():
        location = f"mail.{option}: {quote_input(secret.file)}"
        try:
            text = read(secret.file)
        except SourceError as error:
            message, hint = _unreadable_file_message(option, secret.file, error)
            yield Problem(("mail", option), f"mail.{option}: {message}", hint)
            continue
        if option == "password" and len(text.strip().splitlines()) != 1:
            yield Problem(
                ("mail", option), f"{location} must contain exactly one line", "write the password, and nothing else"
            )
        if option == "ca" and "BEGIN CERTIFICATE" not in text:
            yield Problem(("mail", option), f"{location} has no certificate", "it must be in the PEM format")
