"""Plan how to build and run a Node project, based on the scripts in its package.json."""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from holdfast.common.debian import STABLE
from holdfast.core.contract.templates import render
from holdfast.engines.app.recipes import node_version_conflict
from holdfast.features.init.project.data_folders import plan_data_folders
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.stores import add_stores, select_stores
from holdfast.features.init.project.variables import connect_variables, fill_variables, find_variables, read_examples

HEALTH_SCRIPT = "holdfast-health.cjs"
_SOURCE_FILES = r"(?!public/|static/).*\.([cm]?[jt]sx?|prisma)"
_MAIN_FILES = ("server.js", "app.js", "index.js", "src/server.js", "src/app.js", "src/index.js")
# The arguments for node that start each framework's production server, by the framework's package name.
_SERVERS = {
    "next": "node_modules/next/dist/bin/next start",
    "nuxt": ".output/server/index.mjs",
    "@sveltejs/adapter-node": "build",
}
_NODE_SCRIPT = re.compile(r"(?:(?:cross-env )?NODE_ENV=\w+ )?(?:node|nodemon(?= [^-])) ([^&|;<>$`]+)")
_DEVELOPMENT_SERVER = re.compile(r"\b(vite|react-scripts start|(ng|nx|vue-cli-service|webpack) serve|\w+ dev)\b")
# Each tool's command for migrations, and a pattern for files that indicate that the project has migrations.
_MIGRATIONS = {
    "prisma": ("prisma migrate deploy", r".*prisma/migrations/.*"),
    "drizzle-kit": ("drizzle-kit migrate", r".*meta/_journal\.json"),
    "knex": ("knex migrate:latest", r"knexfile\.\w+"),
    "sequelize-cli": ("sequelize db:migrate", r".*migrations/.*"),
}
# Packages that download a prebuilt native library, or compile it if none suits the server. The first two are helper
# tools that most such packages depend on.
_NATIVE_PACKAGE = re.compile(r'"(prebuild-install|(@mapbox/)?node-pre-gyp|(better-)?sqlite3|bcrypt|pg-native)"')
_HEALTH_ROUTE = re.compile(r"""\b(?:app|server|fastify)\.get\(\s*['"]((?:/api)?/(?:healthz?|healthcheck|live))['"]""")
_SESSION_STORE = re.compile("connect-(?!flash)|.*-session-store|express-.*-session")
# A URL that is built from variables, but has the engine's default port.
_FIXED_DATABASE_PORT = re.compile(r"@\$\{[\w.]+\}:(5432|3306)/")
_FIXED_PORT = re.compile(r"(?i)(?:\.listen\(\s*|\bport\s*=\s*)(\d{4,5})\b")
_EXPOSED_PORT = re.compile(r"(?m)^EXPOSE +(\d{4,5})\b")
_FRONTEND_MANIFEST = r"(app|client|frontend|ui|web)/package\.json"


def plan_node(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project is a Node server; return whether it is. Raises KnownError."""
    package = project.read_json("package.json")
    scripts, dependencies = _read_section(package, "scripts"), set(_read_section(package, "dependencies"))
    all_dependencies = dependencies | set(_read_section(package, "devDependencies"))
    if not package or not (command := _find_command(project, package, all_dependencies)):
        return False
    code = project.read_all(_SOURCE_FILES)
    plan.found.append(f"Node, started with `{command}`.")
    plan.environment["NODE_ENV"] = "production"
    prisma_providers = set(re.findall(r'datasource \w+ \{\s*provider\s*= "(\w+)"', code))
    add_stores(plan, dependencies | prisma_providers)
    _plan_start(project, plan, command, code)
    migration = _find_migration(project, scripts, all_dependencies) if "database" in plan.layers else ""
    plan.app["before_release"] = migration
    _plan_build(project, plan, package)
    plan_data_folders(project, plan, code)
    if "database" in plan.layers and not migration:
        plan.assumed.append("The application creates its tables itself. If not, add `before_release: COMMAND`.")
    example_names = set(read_examples(project))
    variable_names = find_variables(code) | example_names
    select_stores(plan, variable_names)
    other_names = connect_variables(plan, variable_names)
    if plan.secrets:
        plan.assumed.append(
            f"These keys get random values: {', '.join(plan.secrets)}. If one turns on a feature that you do not "
            "want, such as logins, remove it from `secrets`."
        )
    fill_variables(plan, project, other_names & example_names)
    if "next" in dependencies:
        _plan_next_build(plan)
    _report_limits(project, plan, dependencies, variable_names)
    if "database" in plan.layers and dependencies & {"pg", "pg-promise"}:
        # Many programs give the pg driver no port. It then reads PGPORT, or uses 5432, which is wrong in a cluster.
        connect_variables(plan, ("PGPORT",))
    return True


def _read_section(package: Mapping[str, Any], key: str) -> dict[str, str]:
    section = package.get(key)
    return {name: str(value) for name, value in section.items()} if isinstance(section, dict) else {}


def _find_command(project: Project, package: Mapping[str, Any], dependencies: Collection[str]) -> str:
    """Return the command that starts the server, or "". It avoids npm, which does not pass SIGTERM on to a script."""
    scripts = _read_section(package, "scripts")
    name = next((name for name in ("start:prod", "start") if name in scripts), "")
    if match := _NODE_SCRIPT.fullmatch(scripts.get(name, "")):
        return f"node {match[1]}"
    if server := next((server for framework, server in _SERVERS.items() if framework in dependencies), ""):
        return f"node {server}"
    if name:
        return f"npm run {name}"
    main_files = (name for name in (package.get("main"), *_MAIN_FILES) if name in project.names)
    return next((f"node {name}" for name in main_files if ".listen(" in project.read(name)), "")


def _plan_start(project: Project, plan: Plan, command: str, code: str) -> None:
    """Set the command, the health path and the port."""
    if route := _HEALTH_ROUTE.search(code):
        plan.app |= {"command": command, "health": route[1]}
        plan.found.append(f"The health path {route[1]}.")
    else:
        plan.new_files[HEALTH_SCRIPT] = render(__package__, "node-health.j2")
        plan.app["command"] = f"env NODE_OPTIONS=--require=./{HEALTH_SCRIPT} {command}"
        if command.startswith("node "):
            plan.app["command"] = command.replace("node ", f"node --require ./{HEALTH_SCRIPT} ", 1)
        plan.assumed.append(f"The project has no health path, so {HEALTH_SCRIPT} adds /healthz to its server.")
    port = _FIXED_PORT.search(code) or _EXPOSED_PORT.search(project.read("Dockerfile"))
    if port and "PORT" not in find_variables(code) and ".listen(" in code:
        plan.app["port"] = int(port[1])
        plan.found.append(f"The fixed port {port[1]}.")
    if "database" in plan.layers and _FIXED_DATABASE_PORT.search(code):
        plan.obstacles.append("The code has a fixed port for its database. Connect with process.env.DATABASE_URL.")
    if re.search(r"""\.listen\([^)]*['"](localhost|127\.0\.0\.1)['"]""", code):
        plan.obstacles.append("The server listens on localhost, which the edge cannot reach. Use process.env.HOST.")


def _find_migration(project: Project, scripts: Mapping[str, str], dependencies: Collection[str]) -> str:
    for tool, (command, pattern) in _MIGRATIONS.items():
        if tool in dependencies and project.find(pattern):
            return f"node_modules/.bin/{command}"
    names = (name for name in ("migrate", "db:migrate", "migrate:up", "migration:run") if name in scripts)
    return next((f"npm run {name}" for name in names if not re.search(r"\b(dev|reset|fresh)\b", scripts[name])), "")


def list_build_commands(project: Project, package: Mapping[str, Any]) -> Iterator[str]:
    """Yield the commands that install a project's Node packages with its package manager, and run its build."""
    if "pnpm-lock.yaml" in project.names:
        version = re.match(r"pnpm@(\d+)", str(package.get("packageManager")))
        yield f"npx --yes pnpm@{version[1] if version else 9} install --prod=false"
    elif "yarn.lock" in project.names and not {".yarnrc.yml", "package-lock.json"} & set(project.names):
        yield "npx --yes yarn@1 install --production=false"
    else:
        # Unlike `npm ci`, this also accepts a lock file that is out of date.
        yield "npm install --include=dev --no-fund"
    if project.find(r".*\.prisma"):
        yield "npx prisma generate"
    scripts = _read_section(package, "scripts")
    if name := next((name for name in ("build", "production", "prod") if name in scripts), ""):
        yield f"npm run {name}"


def _plan_build(project: Project, plan: Plan, package: Mapping[str, Any]) -> None:
    """Set explicit build commands in place of Holdfast's default installation of dependencies.

    The default installation sees only package.json. It fails on an outdated lock file, and on install scripts that
    need other files of the project.
    """
    runs_npm = "npm run" in plan.app["command"] + plan.app["before_release"]
    commands = list(list_build_commands(project, package))
    has_hooks = _read_section(package, "scripts").keys() & {"postinstall", "preinstall", "prepare"}
    if len(commands) == 1 and not (runs_npm or has_hooks or plan.app["before_release"]):
        # Nothing but the installation runs, so the development dependencies are not needed.
        commands = [commands[0].replace("--include=dev", "--omit=dev")]
    plan.app |= {"install": False, "packages": ["npm" if runs_npm else "nodejs"], "build_packages": ["npm"]}
    if _NATIVE_PACKAGE.search(project.read("package.json") + project.read("package-lock.json")):
        plan.app["build_packages"].append("build-essential")
    if not commands[-1].startswith("npm run"):
        commands += _list_frontend_builds(project)
    plan.app["build"] = commands
    if conflict := node_version_conflict(project.read("package.json"), STABLE):
        plan.assumed.append(
            f"{conflict}. The older version is tried; if it fails, see docs/how-to/containers.md#a-newer-node."
        )


def _list_frontend_builds(project: Project) -> Iterator[str]:
    """Yield a command for each subfolder that has a frontend with its own package.json and build script."""
    for manifest in project.find(_FRONTEND_MANIFEST):
        if "build" in _read_section(project.read_json(manifest), "scripts"):
            folder = manifest.partition("/")[0]
            yield f"(cd {folder} && npm install --include=dev --no-fund && npm run build && rm -rf node_modules)"


def _plan_next_build(plan: Plan) -> None:
    """Set dummy values for secrets and URLs during the build, because Next.js imports the server's code then."""
    url_names = [name for name, text in plan.environment.items() if text.endswith("_URL@@")]
    url_names += ["DATABASE_URL"] if "database" in plan.layers else []
    assignments = [*(f"{name}=unused://build" for name in url_names), *(f"{name}=-" for name in plan.secrets)]
    build_command = " ".join((*assignments, "npm run build"))
    commands = [build_command if command == "npm run build" else command for command in plan.app["build"]]
    plan.app["build"] = [*commands, "rm -rf .next/cache"]
    plan.exclude.append("/.next")
    plan.assumed.append("The build needs no database and no secret: pages that use them are rendered on request.")


def _report_limits(project: Project, plan: Plan, dependencies: Collection[str], variables: Collection[str]) -> None:
    start_script = _read_section(project.read_json("package.json"), "scripts").get("start", "")
    if "npm run start" in plan.app["command"] and _DEVELOPMENT_SERVER.search(start_script):
        plan.obstacles.append(
            f"The start script ({start_script}) is for development. Set `command` to run the production build."
        )
    reads_database = any(name.startswith(("DB_", "DATABASE_URL")) for name in variables)
    # "@@D" begins the placeholders for the database, such as @@DB_HOST@@ and @@DATABASE_URL@@.
    has_database_placeholder = "@@D" in "".join(plan.environment.values())
    if "database" in plan.layers and not reads_database and not has_database_placeholder:
        plan.obstacles.append(
            "The code reads no database settings from the environment. Connect with process.env.DATABASE_URL."
        )
    if "express-session" in dependencies and not any(map(_SESSION_STORE.match, dependencies)):
        plan.obstacles.append(
            "express-session keeps logins in one server's memory, so visitors would lose them. "
            "Give it a store, such as connect-pg-simple, or use cookie-session."
        )
    if "multer" in dependencies and not plan.app["writable"]:
        plan.to_do.append(
            "The code is read-only on the servers. If multer writes to disk, point it at /var/lib/app/uploads, and "
            "share that folder (docs/how-to/another-app.md#uploads-that-every-server-has)."
        )
