"""Adapt a Dockerfile to Debian's podman, which lacks some of Docker's syntax and overlooks some changes."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256

from e2b_dockerfile_utils import DockerfileAst, DockerfileInstruction, ShellLex, parse_dockerfile_ast

# --link only tunes Docker's cache. Podman takes no symbolic mode, and a source has only the modes 644 and 755.
_COPY_FLAGS = {
    "--link": "",
    "--link=true": "",
    **{f"--chmod={mode}": "--chmod=755" for mode in ("+x", "a+x", "a+rx")},
}
# Each line `ARG A=$A$A` doubles a value.
_VALUE_MAX_CHARS = 10_000
_TARGET_KEYS = {"target", "dst", "destination"}


@dataclass(frozen=True, slots=True)
class Dockerfile:
    """A Dockerfile's ``text`` for podman, the ``images`` that it names, and the ``mounted_paths`` of its context."""

    text: str
    images: tuple[str, ...]
    mounted_paths: tuple[str, ...]


def adapt_dockerfile(text: str, build_args: Mapping[str, str]) -> Dockerfile:
    """Return the adapted Dockerfile. Raises ValueError, with the line, for one that Docker would refuse too."""
    tree = parse_dockerfile_ast(text)
    lines, images, stages = [f"# escape={tree.escape_token}\n"], list[str](), set[str]()
    for instruction, variables in _with_arguments(tree, build_args):
        names = (_expand(origin, variables) for origin in _list_origins(instruction))
        images += (name for name in names if name.lower() not in {*stages, "scratch"} and not name.isdigit())
        # In `FROM composer AS composer`, the first name is still that of an image.
        stages.update(map(str.lower, instruction.args[2:3] if instruction.name == "FROM" else ()))
        lines += (*_cache_key_lines(instruction, variables), *_adapt_instruction(instruction, stages))
    mounts = (mount for instruction in tree.instructions for mount in _list_mounts(instruction))
    paths = (mount.get("source", mount.get("src")) for mount in mounts if "from" not in mount)
    return Dockerfile("".join(lines), tuple(dict.fromkeys(images)), tuple(filter(None, paths)))


def _parse_mount(flag: str) -> dict[str, str]:
    # Without a type, podman would not notice that the mounted files have changed.
    return {"type": "bind"} | dict(option.partition("=")[::2] for option in flag.removeprefix("--mount=").split(","))


def _list_mounts(instruction: DockerfileInstruction) -> list[dict[str, str]]:
    return [_parse_mount(flag) for flag in instruction.flags if flag.startswith("--mount=")]


def _expand(word: str, variables: Mapping[str, str]) -> str:
    try:
        return ShellLex("\\", env=variables, skip_unset_env=False).process_word(word)
    except ValueError:
        # Podman has the last word on this. It also knows the variables of the base image.
        return word


def _with_arguments(
    tree: DockerfileAst, build_args: Mapping[str, str]
) -> Iterator[tuple[DockerfileInstruction, Mapping[str, str]]]:
    """Yield each instruction with the values that the ARG lines before it have."""
    global_variables: dict[str, str] = {}
    variables = global_variables
    for instruction in tree.instructions:
        yield instruction, global_variables if instruction.name == "FROM" else variables
        if instruction.name == "FROM":
            variables = variables | global_variables
        elif instruction.name == "ARG":
            for name, has_default, default in (word.partition("=") for word in instruction.args):
                own_value = _expand(default, variables) if has_default else variables.get(name, "")
                variables[name] = build_args.get(name, own_value[:_VALUE_MAX_CHARS])


def _list_origins(instruction: DockerfileInstruction) -> Iterator[str]:
    """Yield the images and stages from which an instruction takes files."""
    yield from instruction.args[:1] if instruction.name == "FROM" else ()
    yield from (flag.removeprefix("--from=") for flag in instruction.flags if flag.startswith("--from="))
    yield from (mount["from"] for mount in _list_mounts(instruction) if "from" in mount)


def _cache_key_lines(instruction: DockerfileInstruction, variables: Mapping[str, str]) -> Iterator[str]:
    """Yield a line that changes with what podman's cache overlooks: the heredocs of RUN, and ARG values elsewhere."""
    if instruction.name == "RUN":
        overlooked = [heredoc.content for heredoc in instruction.heredocs]
    else:
        overlooked = [
            variables[name] for name in re.findall(r"\$\{?(\w+)", instruction.original) if name in variables
        ]
    if overlooked and instruction.name not in ("ARG", "FROM"):
        yield f"ARG HOLDFAST_{sha256(repr(overlooked).encode()).hexdigest()[:16]}=1\n"


def _adapt_instruction(instruction: DockerfileInstruction, stages: set[str]) -> Iterator[str]:
    """Yield the lines that replace an instruction."""

    def spell(name: str) -> str:
        # Docker ignores the case of a stage's name.
        return name.lower() if name.lower() in stages else name

    line, scripts, exports = instruction.original, [heredoc.content for heredoc in instruction.heredocs], ""
    if instruction.name == "FROM":
        line = " ".join(("FROM", *instruction.flags, *map(spell, instruction.args)))
    for flag in instruction.flags:
        new_flag = _COPY_FLAGS.get(flag, flag)
        if flag.startswith("--from="):
            new_flag = f"--from={spell(flag.removeprefix('--from='))}"
        elif flag.startswith("--mount="):
            mount = _parse_mount(flag)
            mount |= {"from": spell(mount["from"])} if "from" in mount else {}
            # Builds run one at a time, so every cache is private.
            mount.pop("sharing", "")
            if "env" in mount and _is_shell_script(instruction, scripts):
                exports += _replace_secret_variable(mount)
            new_flag = "--mount=" + ",".join(f"{key}={text}" if text else key for key, text in mount.items())
        line = line.replace(flag, new_flag, 1)
    if exports and instruction.args[0].startswith("<<"):
        scripts[0] = f"{exports}\n{scripts[0]}"
    elif exports:
        line = line.rpartition(instruction.args[0])[0] + exports + instruction.args[0]
    yield f"{line}\n"
    yield from (f"{script}{heredoc.name}\n" for script, heredoc in zip(scripts, instruction.heredocs, strict=True))


def _is_shell_script(instruction: DockerfileInstruction, scripts: Sequence[str]) -> bool:
    return bool(instruction.args) and not instruction.json and not "".join(scripts).startswith("#!")


def _replace_secret_variable(mount: dict[str, str]) -> str:
    """Change the mount of a secret as a variable into that of a file; return the commands that set the variable."""
    variable = re.sub(r"\W", "_", mount.pop("env"))
    mount.setdefault("id", variable)
    if not _TARGET_KEYS & mount.keys():
        mount["target"] = f"/run/secrets/{variable}"
    # The variable would be readable whoever the USER is.
    mount["mode"] = "0444"
    path = next(mount[key] for key in _TARGET_KEYS & mount.keys())
    return f'if [ -e "{path}" ]; then export {variable}="$(cat "{path}")"; fi; '
