"""The user's own small files, such as certificates: read, and judged by the component that uses them."""

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from pathlib import PurePath

from holdfast.design.errors import SourceError
from holdfast.model.contract import Component
from holdfast.model.fields import shown
from holdfast.model.folders import is_system_path
from holdfast.model.spec import Finding, Problem, Source, Spec

ReadText = Callable[[str], str]


def judged(
    spec: Spec, components: Mapping[str, Component], read: ReadText, now: datetime
) -> Iterator[Problem | Finding]:
    """Yield what is wrong with the files that a good spec names; ``read`` raises SourceError."""
    yield from _of_mail(spec, read)
    for layer in spec.layers.values():
        component = components[layer.engine]
        texts: dict[str, str] = {}
        named = component.rules.files(layer)
        for key, path in named.items():
            try:
                texts[key] = read(path)
            except SourceError as error:
                # An option within another one is named by all of them. (The name of a file has dots of its own.)
                steps = tuple(
                    int(step) if step.isdigit() else step for step in key.split(".", 1 if "/" in key else -1)
                )
                where = ("layers", layer.name, *steps)
                what, hint = _unreadable(key, path, error)
                yield Problem(where, f"{steps[-1]} of layer {layer.name}: {what}", hint)
        if len(texts) == len(named):
            yield from component.rules.examine(spec, layer, texts, now)


def _unreadable(option: str, path: str, error: SourceError) -> tuple[str, str]:
    """Return the message and the hint for a file that cannot be read. Its name may be the secret itself."""
    hint = "this option takes the name of a file beside the cluster file: put the secret there"
    if option.endswith("password"):
        return f"the file with the password {error.message}", hint
    if re.search(r"://|-----BEGIN|^(?=.*\d)[\w+/=-]{20,}$", path):
        return f"the file {error.message}", hint
    return f"{shown(path)} {error.message}", error.hint


def misplaced_source(source: Source, folder: PurePath, cluster_file: PurePath) -> Iterator[Finding]:
    """Yield a source directory that holds more than an application; both paths are resolved."""
    where, remedy = f"layers.{source.name}.source", "give the application a folder of its own"
    if cluster_file.is_relative_to(folder):
        what = f"{shown(source.path)} is also the folder of this file: all that lies there goes to the servers"
        yield Finding(what, where, f"{remedy}. (This file and the keys that it names are left out.)")
    elif is_system_path(str(folder)) and not folder.is_relative_to(cluster_file.parent):
        what = f"{shown(source.path)} is a system or home folder of this computer: all of it goes to the servers"
        yield Finding(what, where, remedy)


def login_key_findings(path: str, text: str) -> Iterator[Finding]:
    """Yield a file for logging in that holds no private key."""
    if "PRIVATE KEY-----" not in text:
        yield Finding(f"{shown(path)} holds no private key", "ssh.key", "name a key such as ~/.ssh/id_ed25519")


def _of_mail(spec: Spec, read: ReadText) -> Iterator[Problem]:
    for option, secret in spec.mail.secrets.items() if spec.mail else ():
        where = f"mail.{option}: {shown(secret.file)}"
        try:
            text = read(secret.file)
        except SourceError as error:
            what, hint = _unreadable(option, secret.file, error)
            yield Problem(("mail", option), f"mail.{option}: {what}", hint)
            continue
        if option == "password" and len(text.strip().splitlines()) != 1:
            yield Problem(("mail", option), f"{where} must have one line", "write the password, and nothing else")
        if option == "ca" and "BEGIN CERTIFICATE" not in text:
            yield Problem(("mail", option), f"{where} has no certificate", "it must be in the PEM format")
