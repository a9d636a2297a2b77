"""The user's own small files, such as certificates: read, and judged by the component that uses them."""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime

from holdfast.design.errors import SourceError
from holdfast.model.contract import Component
from holdfast.model.fields import shown
from holdfast.model.spec import Finding, Problem, Spec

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
                yield Problem(where, f"{steps[-1]} of layer {layer.name}: {shown(path)} {error.message}", error.hint)
        if len(texts) == len(named):
            yield from component.rules.examine(spec, layer, texts, now)


def _of_mail(spec: Spec, read: ReadText) -> Iterator[Problem]:
    for option, secret in spec.mail.secrets.items() if spec.mail else ():
        where = f"mail.{option}: {shown(secret.file)}"
        try:
            text = read(secret.file)
        except SourceError as error:
            # Without the name: it may be the password itself.
            what = "the file with the password" if option == "password" else shown(secret.file)
            yield Problem(("mail", option), f"mail.{option}: {what} {error.message}", error.hint)
            continue
        if option == "password" and len(text.strip().splitlines()) != 1:
            yield Problem(("mail", option), f"{where} must have one line", "write the password, and nothing else")
        if option == "ca" and "BEGIN CERTIFICATE" not in text:
            yield Problem(("mail", option), f"{where} has no certificate", "it must be in the PEM format")
