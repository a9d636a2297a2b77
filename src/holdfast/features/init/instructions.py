"""Read the stages of a Dockerfile, with the values of ARG and ENV in place of their names."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from e2b_dockerfile_utils import DockerfileInstruction, ShellLex, parse_dockerfile_ast

# Variables that refer to each other could otherwise grow without end.
_MAX_WORD_CHARS = 2000


@dataclass(slots=True)
class Stage:
    """A stage with all that it inherits from earlier ones. ``error`` says why the file could not be read."""

    name: str = ""
    base: str = ""
    variables: dict[str, str] = field(default_factory=dict)
    instructions: list[DockerfileInstruction] = field(default_factory=list)
    error: str = ""

    def list_words(self, keyword: str) -> list[str]:
        """Return the arguments of all instructions with the keyword."""
        return [word for each in self.instructions if each.name == keyword for word in each.args]

    def find_last(self, keyword: str) -> str:
        """Return the arguments of the last instruction with the keyword, as one line; "" if there is none."""
        return next((" ".join(each.args) for each in reversed(self.instructions) if each.name == keyword), "")

    @property
    def command(self) -> str:
        """What a container starts; "" if the base image decides."""
        return f"{self.find_last('ENTRYPOINT')} {self.find_last('CMD')}".strip()


def read_stages(text: str) -> list[Stage]:
    """Return the stages in their order; at least one."""
    try:
        tree = parse_dockerfile_ast(text)
    except ValueError as error:
        return [Stage(error=str(error))]
    preamble = stage = Stage()
    stages: list[Stage] = []
    for instruction in (each for each in tree.instructions if each.args and each.name != "RUN"):
        scope = preamble if instruction.name == "FROM" else stage
        words = [_expand(word, scope.variables, tree.escape_token) for word in instruction.args]
        if instruction.name == "FROM":
            parent = next((other for other in stages if other.name == words[0].lower()), Stage(base=words[0]))
            name = words[-1].lower() if len(words) > 1 else ""
            stage = Stage(name, parent.base, dict(parent.variables), list(parent.instructions))
            stages.append(stage)
        elif instruction.name == "ENV":
            # Each variable is a name, a value and the sign between them.
            stage.variables.update(zip(words[::3], words[1::3], strict=False))
        elif instruction.name == "ARG":
            for name, equals_sign, value in (word.partition("=") for word in words):
                if equals_sign or name in preamble.variables:
                    stage.variables[name] = value if equals_sign else preamble.variables[name]
        stage.instructions.append(replace(instruction, args=words))
    return stages or [Stage()]


def find_stage(text: str, target: str) -> Stage:
    """Return the stage that is built for a target, which may be "" for the last one."""
    return next((stage for stage in reversed(read_stages(text)) if target.lower() in ("", stage.name)), Stage())


def _expand(word: str, variables: Mapping[str, str], escape: str) -> str:
    """Return a word without its quotes. A variable without a value or default stays: the base image may set it."""
    unset = {bare or braced: f"${bare or braced}" for bare, braced in re.findall(r"\$(\w+)|\$\{(\w+)\}", word)}
    try:
        return ShellLex(escape, env={**unset, **variables}, skip_unset_env=False).process_word(word)[:_MAX_WORD_CHARS]
    except ValueError:
        return word
