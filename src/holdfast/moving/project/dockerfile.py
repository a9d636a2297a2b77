"""Plan how to run the image that a project's Dockerfile builds."""

import re

from holdfast.moving.project.folder import SHARED_FILE_WRITE_MS, Plan, Project
from holdfast.moving.project.stores import add_stores
from holdfast.moving.project.variables import connect_variables, find_variables, read_examples

_MANIFESTS = r"requirements.*\.txt|pyproject\.toml|Pipfile|package\.json|go\.mod|Gemfile|Cargo\.toml|pom\.xml"
_SOURCE_FILES = r".*\.([cm]?[jt]s|go|php|py|rb|rs)|config/.*\.yml"
# Base images that listen on a port without the Dockerfile saying so.
_WEB_SERVER_IMAGE = re.compile(r"(?i)FROM \S*(nginx|httpd|apache|caddy)(?!-unprivileged)")


def plan_dockerfile(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project has a Containerfile or a Dockerfile; return whether one was found."""
    name = next((name for name in ("Containerfile", "Dockerfile") if name in project.names), "")
    if not name:
        return False
    # Remove comments, and join continued lines.
    text = re.sub(r"(?m)^\s*#.*\n|\\\r?\n", " ", project.read(name))
    last_stage = re.split(r"(?im)^\s*(?=FROM )", text)[-1]
    plan.found.append(f"A {name}. One of the servers builds it, and needs access to the base image's registry.")
    plan.app["image"] = name
    _plan_port(plan, text, last_stage)
    _plan_health(plan, last_stage)
    pip_commands = " ".join(re.findall(r"pip3? install.*", text))
    # Any word in these texts may be the name of a dependency.
    dependencies = set(re.findall(r"[\w-]+", f"{project.read_all(_MANIFESTS)} {pip_commands}".lower()))
    add_stores(plan, dependencies)
    connect_variables(plan, find_variables(project.read_all(_SOURCE_FILES)) | set(read_examples(project)))
    if "database" in plan.layers:
        plan.assumed.append("The image migrates its database when it starts. If not, add `before_release: COMMAND`.")
    paths = re.findall(r"/[\w./-]*\w", " ".join(re.findall(r"(?im)^\s*VOLUME (.*)", last_stage)))
    if paths:
        plan.app |= {"volumes": dict.fromkeys(paths, "shared"), "single": "database" not in plan.layers}
        plan.found.append(
            f"The volumes {', '.join(paths)}. All servers share them, which is slow for many small files: writing "
            f"one takes about {SHARED_FILE_WRITE_MS} ms."
        )
    if plan.app.get("single"):
        plan.assumed.append("The image keeps its data in files, so only one server at a time may run it.")
    return True


def _plan_port(plan: Plan, text: str, last_stage: str) -> None:
    assignments = " ".join(re.findall(r"(?im)^\s*(?:ARG|ENV) .*", text))
    defaults = dict(re.findall(r"""\b(\w+)[= ]["']?(\d+)\b""", assignments))
    exposed = re.search(r"(?im)^\s*EXPOSE +\$?\{?(\w+)", last_stage)
    # EXPOSE may name a variable, whose value is then set by ARG or ENV.
    port = str(defaults.get(exposed[1], exposed[1])) if exposed else ""
    if not port and (option := re.search(r"""(?im)^\s*CMD .*(?:0\.0\.0\.0:|--port[=", ]+)(\d+)""", last_stage)):
        port = option[1]
    if port.isdecimal() or _WEB_SERVER_IMAGE.match(last_stage):
        plan.app["port"] = int(port) if port.isdecimal() else 80
        plan.found.append(f"The port {plan.app['port']}.")
    else:
        plan.assumed.append("The image listens on the port in the variable PORT. If not, set `port`.")


def _plan_health(plan: Plan, last_stage: str) -> None:
    check = re.search(r"(?im)^\s*HEALTHCHECK .*http://(?:localhost|127\.0\.0\.1)[^/\s]*(/[\w/.-]*)", last_stage)
    plan.app["health"] = check[1] if check else "/"
    if check:
        plan.found.append(f"The health path {check[1]}.")
    else:
        plan.assumed.append("The page / answers 2xx or 3xx while the image is healthy. If not, set `health`.")
