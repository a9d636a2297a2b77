"""The table of all commands, which the code calls *verbs*. Each feature lists its own in its ``help.py``."""

from dataclasses import dataclass, replace
from functools import cache

from holdfast.common.discovery import import_from_features

# The sections of the command list in the help.
FIRST_STEPS, LOOK, CHANGE, TRY_OUT = "First steps", "Look", "Change", "Try it out"
# The message after Ctrl-C for the commands of each section. It must be true no matter when Ctrl-C is pressed.
# A command can give a more specific message with `on_interrupt`.
AFTER_CTRL_C = {
    FIRST_STEPS: "nothing was changed on any server",
    LOOK: "nothing was changed",
    CHANGE: "holdfast status shows the cluster's state",
    TRY_OUT: "holdfast lab status shows which machines are on; holdfast lab heal undoes injected faults",
}


@dataclass(frozen=True, slots=True)
class Verb:
    """A command's entry in the help. An entry without examples only groups other commands."""

    section: str
    summary: str
    examples: tuple[str, ...] = ()
    # The folder whose ``command.py`` has the function. `all_verbs` fills it in.
    package: str = ""


# The groups whose commands belong to several features.
_SHARED_GROUPS = {
    "app": Verb(CHANGE, "Run commands in an application, restart it, or move its data in and out."),
    "host": Verb(CHANGE, "Run commands on servers, patch them, or replace them."),
}
# The order of the help. Other commands come last.
_ORDER = (
    *("init", "check", "plan", "status", "diagnose", "runbook", "logs", "show"),
    *("alert", "mail", "backup", "apply", "release", "app", "staging", "host"),
    *("switchover", "site", "restore", "secret", "join", "remove", "lab", "drill"),
)


@cache
def all_verbs() -> dict[str, Verb]:
    """Return every command by its words, such as "lab up", in the order of the help."""
    verbs = dict(_SHARED_GROUPS)
    for module in import_from_features("help"):
        verbs |= {words: replace(verb, package=str(module.__package__)) for words, verb in module.VERBS.items()}

    def rank(words: str) -> tuple[int, bool]:
        group = words.partition(" ")[0]
        return (*_ORDER, group).index(group), verbs[words].package != verbs[group].package

    return {words: verbs[words] for words in sorted(verbs, key=rank)}
