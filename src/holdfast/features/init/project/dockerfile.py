"""Choose a project's Dockerfile for production, and plan how to run its image."""

import posixpath
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.development import DEVELOPMENT_NAME, PRODUCTION_NAME, is_development_mode
from holdfast.features.init.instructions import Stage, read_stages
from holdfast.features.init.project.folder import (
    IMAGE_FILE,
    MANIFESTS,
    SOURCE_FILES,
    Plan,
    Project,
    Question,
    read_project,
)
from holdfast.features.init.project.processes import find_ports, follow_scripts, guess_port, read_procfile
from holdfast.features.init.project.program import plan_program

_FILE_NAME = re.compile(r"([\w.-]+/){0,3}(?i:(Docker|Container)file([._-][\w.-]+)?|[\w.-]+\.Dockerfile)")
_USUAL_PLACE = re.compile(r"((\.?docker|build|containers?|deploy(ment)?|packag(e|ing))/)*(Docker|Container)file")
_OTHER_FILE = re.compile(r"(.*/)?(vendor|docs?|examples?|\.(?!docker)[^/]+)/.*|.*\.(dockerignore|md|j2|template)")
_SERVICE_IMAGE = re.compile(r"(.*/)?(postgres|postgis|mysql|mariadb|redis|mongo|elasticsearch)([:@].*)?")
# Base images that listen on port 80 without the Dockerfile saying so.
_WEB_SERVER_IMAGE = re.compile(r"nginx(?!-unprivileged)|httpd|apache|caddy|franken")
# Ports of SSH, mail, TLS, databases, debuggers and metrics.
_OTHER_PORTS = (22, 25, 443, 2019, 2222, 3306, 5432, 6379, 8443, 9090, 9229)


@dataclass(frozen=True, slots=True)
class Dockerfile:
    """A Dockerfile with the ``stage`` to build, in the folder ``context``. ``fault`` says why it cannot be used."""

    name: str
    stage: Stage
    target: str
    context: str
    fault: str


def list_dockerfiles(project: Project) -> list[Dockerfile]:
    """Return the project's own Dockerfiles, the most likely one for production first."""
    names = (name for name in project.names if _FILE_NAME.fullmatch(name) and not _OTHER_FILE.fullmatch(name))
    return [_read_dockerfile(project, name) for name in sorted(names, key=_rank) if name != IMAGE_FILE]


def _rank(name: str) -> tuple[bool, int, bool]:
    is_plain = posixpath.basename(name) in ("Dockerfile", "Containerfile")
    return not PRODUCTION_NAME.search(name), name.count("/"), not is_plain


def _read_dockerfile(project: Project, name: str) -> Dockerfile:
    stages = read_stages(project.read(name))
    stage, folder = stages[-1], posixpath.dirname(name)
    if _is_for_development(stage):
        stage = next((other for other in reversed(stages) if PRODUCTION_NAME.search(other.name)), stage)
    elif re.search("arm|aarch", stage.name):
        stage = next((other for other in reversed(stages) if re.search("amd64|x86", other.name)), stage)
    sources = list(_list_sources(stages, stage))
    own_manifest = project.find(f"{re.escape(folder)}/({MANIFESTS})")
    contexts = (folder, "") if own_manifest else ("", folder)
    missing = {each: [path for path in sources if not _covers(each, path, project.names)] for each in contexts}
    context = min(contexts, key=lambda context: len(missing[context]))
    code = project.find(f"(.*/)?({MANIFESTS})|{SOURCE_FILES}")
    copies_code = any(_covers(context, path, code) for path in sources) or "--mount" in project.read(name)
    env_files = [path for path in sources if re.fullmatch(r"(.*/)?\.env(\.(local|production))?", path)]
    fault = ""
    if stage.error:
        fault = f"Docker would refuse it: {stage.error}"
    elif base := next((each.base for each in stages if re.search(r"\$|[:-]$", each.base)), ""):
        fault = f"its base image {base} depends on an ARG without a default"
    elif DEVELOPMENT_NAME.search(name.replace("_", "-")) or _is_for_development(stage):
        fault = "it is meant for development"
    elif not stage.base or _SERVICE_IMAGE.fullmatch(stage.base) or re.search("worker|celery|cron|export", name):
        fault = "it builds no web application"
    elif _speaks_fastcgi(stage) and "nginx" not in project.read_scripts([name]):
        fault = "its image speaks FastCGI instead of HTTP"
    elif env_files:
        fault = f"it copies {env_files[0]}, whose passwords stay on this computer"
    elif missing[context]:
        fault = f"it copies {missing[context][0]}, which must be built or created first"
    elif not copies_code and project.find(MANIFESTS):
        fault = "it does not copy the project's code"
    return Dockerfile(name, stage, "" if stage is stages[-1] else stage.name, context, fault)


def _speaks_fastcgi(stage: Stage) -> bool:
    """Return whether a stage leaves the command to PHP-FPM, or to a base image for PHP without a web server."""
    is_bare = not (stage.command or stage.list_words("EXPOSE") or _WEB_SERVER_IMAGE.search(stage.base))
    return ("fpm" in stage.base and stage.find_last("CMD") in ("", "php-fpm")) or ("php" in stage.base and is_bare)


def _is_for_development(stage: Stage) -> bool:
    return bool(DEVELOPMENT_NAME.search(stage.name)) or is_development_mode(stage.command, stage.variables)


def _list_sources(stages: list[Stage], target: Stage) -> Iterator[str]:
    """Yield the paths that the stages copy from the context, except for other stages that are for development."""
    for stage in (stage for stage in stages if stage is target or not DEVELOPMENT_NAME.search(stage.name)):
        for instruction in stage.instructions:
            if instruction.name in ("COPY", "ADD") and "--from" not in " ".join(instruction.flags):
                yield from (word for word in instruction.args[:-1] if not re.search(r"://|^<<|\$|^git@", word))


def _covers(context: str, path: str, names: Iterable[str]) -> bool:
    """Return whether a source of COPY takes one of the files. A wildcard may match nothing, so its folder counts."""
    pattern = posixpath.normpath(posixpath.join("/", context, path.lstrip("/")))
    pattern = re.sub(r"/[^/]*[*?[].*", "", pattern).rstrip("/")
    return not pattern or any(is_excluded(name, (pattern,)) for name in names)


def plan_dockerfile(project: Project, plan: Plan) -> None:
    """Fill in the plan for a project that has a usable Dockerfile, or whose user has named one."""
    dockerfile = _choose_dockerfile(project, plan)
    stage = dockerfile.stage
    plan.found.append(f"{dockerfile.name}. A server builds it, and needs access to the base image's registry.")
    plan.app |= {"image": dockerfile.name, "build_context": dockerfile.context, "build_target": dockerfile.target}
    if dockerfile.fault:
        plan.obstacles.append(f"{dockerfile.name} cannot be used: {dockerfile.fault}.")
    recipe = project.read_scripts([dockerfile.name])
    if project.find(f"{re.escape(dockerfile.context)}/({MANIFESTS})"):
        project = read_project(project.folder / dockerfile.context)
    add_stage(plan, stage)
    has_server = stage.command or _WEB_SERVER_IMAGE.search(stage.base) or "/" in stage.base
    doubt = "" if has_server and "help" not in stage.find_last("CMD") else "The image starts no server by itself."
    procfile = read_procfile(project)
    guess = "" if has_server else procfile.get("web", "")
    if command := plan.choose_command(guess, "" if guess else doubt):
        plan.app["command"] = command
    start = read_start(project, stage, f"{stage.command} {command}")
    if re.search("Procfile|foreman|honcho", start):
        start, procfile = start + read_start(project, stage, " ".join(procfile.values())), {}
    plan.obstacles += find_image_faults(project, f"{recipe}\n{start}")
    _plan_port(project, plan, stage, start)
    ignores_commands = stage.find_last("ENTRYPOINT") and not stage.find_last("CMD") and "$@" not in start
    if procfile.keys() - {"web", "release"} and ignores_commands:
        plan.obstacles.append("The image's ENTRYPOINT gets the workers' commands as arguments. Make it a CMD.")
    plan_program(project, plan, {name: line for name, line in procfile.items() if name != "web"}, start)


def read_start(project: Project, stage: Stage, command: str) -> str:
    """Return a command of an image, with the project's scripts that it runs. COPY may have renamed them."""
    words = set(re.split(r"[\s/]", command)) - {"", "."}
    copies = (each.args for each in stage.instructions if each.name in ("COPY", "ADD"))
    words |= {posixpath.basename(paths[0]) for paths in copies if posixpath.basename(paths[-1]) in words}
    return follow_scripts(project, command, (name for name in project.names if posixpath.basename(name) in words))


def find_fixed_debug(project: Project) -> str:
    """Return a clause on Django's settings if no variable can switch DEBUG off; otherwise ""."""
    files = project.find(r"(?!.*holdfast).*settings.*\.py") if "django" in project.dependencies else []
    settings = project.read_scripts(files)
    is_on = len(files) == 1 and re.findall(r"(?m)^ *DEBUG *= *(\w+)", settings) == ["True"]
    is_fixed = is_on and "import *" not in settings and "SETTINGS_MODULE" not in project.read_all(".*Dockerfile")
    return f"{files[0]} always sets DEBUG, which shows visitors the code" if is_fixed else ""


def find_image_faults(project: Project, recipe: str) -> Iterator[str]:
    """Yield why an image is not ready for production. ``recipe`` is its Dockerfile with all that it starts."""
    if fault := find_fixed_debug(project):
        yield f"{fault}. Change that, or use --kind django."
    has_assets = "rails" in project.dependencies and project.find("app/assets/.*")
    compiles_live = "assets.compile = true" in project.read_scripts(["config/environments/production.rb"])
    scripts = project.read_scripts(re.findall(r"[\w./-]+", recipe))
    if has_assets and not (compiles_live or "precompile" in recipe + scripts or project.count_files("public/assets")):
        yield "The image lacks its assets. Add `RUN bundle exec rails assets:precompile` to the Dockerfile."


def _choose_dockerfile(project: Project, plan: Plan) -> Dockerfile:
    usable = [dockerfile for dockerfile in list_dockerfiles(project) if not dockerfile.fault]
    # Others build packages or tools.
    usable = [each for each in usable if each.stage.list_words("EXPOSE") or "/" not in each.name] or usable
    names, doubt = [dockerfile.name for dockerfile in usable], ""
    is_alone = len(set(map(posixpath.dirname, names))) == 1
    if len(names) > 1 and (_rank(names[0]) == _rank(names[1]) or (not is_alone and "/" in names[0])):
        doubt = f"The project has several Dockerfiles: {', '.join(names)}."
    elif usable and usable[0].context:
        doubt = f"{names[0]} builds only what is in its folder, which may not be the whole site."
    elif usable and not (_USUAL_PLACE.fullmatch(names[0]) or PRODUCTION_NAME.search(names[0])):
        doubt = f"Its name does not show whether {names[0]} builds the site."
    name = plan.choose(Question("dockerfile", "Which Dockerfile builds the site?", next(iter(names), ""), doubt))
    return _read_dockerfile(project, posixpath.normpath(name))


def add_stage(plan: Plan, stage: Stage) -> None:
    """Give a plan the folder, variables and volumes of its image. An unclear volume becomes an obstacle."""
    plan.work_dir, plan.image_variables = posixpath.join("/", *stage.list_words("WORKDIR")), stage.variables
    for word in stage.list_words("VOLUME"):
        if re.fullmatch(r"[\w./@-]+", word):
            plan.app.setdefault("volumes", {}).setdefault(posixpath.normpath(f"/{word.strip('/')}"), "shared")
        else:
            plan.obstacles.append(f"The path of `VOLUME {word}` is unclear: add it to `volumes` yourself.")


def _plan_port(project: Project, plan: Plan, stage: Stage, start: str) -> None:
    """Set the port and the health check. ``start`` is the image's command, with the scripts that it runs."""
    exposed = [word for word in stage.list_words("EXPOSE") if re.fullmatch(r"\d{1,5}(/tcp)?", word)]
    ports = list(dict.fromkeys(int(word.removesuffix("/tcp")) for word in exposed))
    ports = [port for port in ports if port not in _OTHER_PORTS] or ports
    pattern = r"http://(?:localhost|127\.0\.0\.1)(?::(\d{1,5}))?[^/\s]*(/[\w/.-]*+)(?!\$)"
    check = re.search(pattern, stage.find_last("HEALTHCHECK"))
    stated = re.findall(r"^\d{1,5}$", check[1] if check and check[1] else stage.variables.get("PORT", ""))
    named = (*find_ports(stage.command), *map(int, stated))
    ports = [port for port in named if port in ports or not ports][:1] or ports
    if not ports and not find_ports(start) and _WEB_SERVER_IMAGE.search(stage.base):
        ports = [80]
    doubt = f"The image exposes several ports: {', '.join(map(str, ports))}." if len(ports) > 1 else ""
    port = plan.choose_port(*((ports[0], doubt) if ports else guess_port(project, start)))
    plan.app["health"] = check[2] if check and check[1] in (None, str(port)) else "tcp"
