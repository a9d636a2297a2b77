"""Plan how to run the image that a project's Dockerfile builds."""

import re
import shlex
from functools import partial

from holdfast.features.init.project.folder import SHARED_FILE_WRITE_MS, Plan, Project
from holdfast.features.init.project.stores import add_stores
from holdfast.features.init.project.variables import connect_variables, find_variables, read_examples

_MANIFESTS = r"requirements.*\.txt|pyproject\.toml|Pipfile|package\.json|go\.mod|Gemfile|Cargo\.toml|pom\.xml"
_SOURCE_FILES = r".*\.([cm]?[jt]s|go|php|py|rb|rs)|config/.*\.yml"
# Base images that listen on a port without the Dockerfile saying so.
_WEB_SERVER_IMAGE = re.compile(r"(?i)FROM \S*(nginx|httpd|apache|caddy)(?!-unprivileged)")
_VARIABLE = re.compile(r"(?<!\\)\$(?:(\w+)|\{(\w+)(?:(:?[-+])([^{}]*))?\})")


def plan_dockerfile(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project has a Containerfile or a Dockerfile; return whether one was found."""
    name = next((name for name in ("Containerfile", "Dockerfile") if name in project.names), "")
    if not name:
        return False
    # Remove comments, and join continued lines.
    text = re.sub(r"(?m)^\s*#.*\n|\\\r?\n", " ", project.read(name))
    last_stage = _expand_last_stage(text)
    plan.found.append(f"A {name}. One of the servers builds it, and needs access to the base image's registry.")
    plan.app["image"] = name
    _plan_port(plan, last_stage)
    _plan_health(plan, last_stage)
    pip_commands = " ".join(re.findall(r"pip3? install.*", text))
    # Any word in these texts may be the name of a dependency.
    dependencies = set(re.findall(r"[\w-]+", f"{project.read_all(_MANIFESTS)} {pip_commands}".lower()))
    if re.search(r"(?im)^ENV .*sqlite", last_stage):
        dependencies.add("sqlite")
    add_stores(plan, dependencies)
    connect_variables(plan, find_variables(project.read_all(_SOURCE_FILES)) | set(read_examples(project)))
    if "database" in plan.layers:
        plan.assumed.append("The image migrates its database when it starts. If not, add `before_release: COMMAND`.")
    if paths := _find_volumes(plan, last_stage):
        plan.app |= {"volumes": dict.fromkeys(paths, "shared"), "single": "database" not in plan.layers}
        plan.found.append(
            f"The volumes {', '.join(paths)}. All servers share them, which is slow for many small files: writing "
            f"one takes about {SHARED_FILE_WRITE_MS} ms."
        )
    if plan.app.get("single"):
        plan.assumed.append("The image keeps its data in files, so only one server at a time may run it.")
    return True


def _expand_last_stage(text: str) -> str:
    """Return the instructions that make the final image, with the values of ARG and ENV in place of their names.

    A variable that the file does not set stays as it is: the base image may set it.
    """
    global_arguments: dict[str, str] = {}
    stages: dict[str, tuple[dict[str, str], list[str]]] = {}
    variables, lines = global_arguments, list[str]()
    for keyword, arguments in re.findall(r"(?m)^\s*(\w+)[ \t]+(.*)", text):
        instruction = keyword.upper()
        scope = global_arguments if instruction == "FROM" else variables
        expanded = _VARIABLE.sub(partial(_expand, scope), arguments)
        words = [word for word in _split_words(expanded) if not word.startswith("--")] or [""]
        if instruction == "FROM":
            base_variables, base_lines = stages.get(words[0].lower(), ({}, []))
            variables, lines = dict(base_variables), list(base_lines)
            if len(words) > 1:
                stages[words[-1].lower()] = variables, lines
        elif instruction == "ENV" and "=" not in words[0]:
            variables[words[0]] = " ".join(words[1:])
        elif instruction in ("ARG", "ENV"):
            for name, equals_sign, value in (word.partition("=") for word in words):
                if equals_sign or name in global_arguments:
                    variables[name] = value if equals_sign else global_arguments[name]
        lines.append(f"{instruction} {expanded}")
    return "\n".join(lines)


def _expand(variables: dict[str, str], match: re.Match[str]) -> str:
    value, operator = variables.get(match[1] or match[2]), match[3] or ""
    is_set = bool(value) if operator.startswith(":") else value is not None
    if operator.endswith("+"):
        return match[4] if is_set else ""
    if operator and not is_set:
        return match[4]
    return match[0] if value is None else value


def _split_words(arguments: str) -> list[str]:
    """Return the words of an instruction, which may be a JSON list."""
    if arguments.startswith("["):
        return re.findall(r'"([^"]*)"', arguments)
    try:
        return shlex.split(arguments)
    except ValueError:
        return arguments.split()


def _find_volumes(plan: Plan, last_stage: str) -> list[str]:
    """Return the paths of the volumes. One that cannot be worked out becomes an obstacle."""
    paths = []
    for arguments in re.findall(r"(?m)^VOLUME (.*)", last_stage):
        for word in _split_words(arguments):
            if re.fullmatch(r"[\w./@-]+", word):
                paths.append(f"/{word.strip('/')}")
            else:
                plan.obstacles.append(f"The path of `VOLUME {word}` is unclear: add it to `volumes` yourself.")
    return paths


def _plan_port(plan: Plan, last_stage: str) -> None:
    exposed = re.search(r"""(?m)^EXPOSE ["']?(\d{1,5})\b""", last_stage)
    port = exposed[1] if exposed else ""
    if not port and (option := re.search(r"""(?m)^CMD .*(?:0\.0\.0\.0:|--port[=", ]+)(\d{1,5})\b""", last_stage)):
        port = option[1]
    if port or _WEB_SERVER_IMAGE.match(last_stage):
        plan.app["port"] = int(port) if port else 80
        plan.found.append(f"The port {plan.app['port']}.")
    else:
        plan.assumed.append("The image listens on the port in the variable PORT. If not, set `port`.")


def _plan_health(plan: Plan, last_stage: str) -> None:
    check = re.search(r"(?m)^HEALTHCHECK .*http://(?:localhost|127\.0\.0\.1)[^/\s]*(/[\w/.-]*+)(?!\$)", last_stage)
    plan.app["health"] = check[1] if check else "/"
    if check:
        plan.found.append(f"The health path {check[1]}.")
    else:
        plan.assumed.append("The page / answers 2xx or 3xx while the image is healthy. If not, set `health`.")
