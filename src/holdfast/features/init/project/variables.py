"""Find the environment variables that a project reads, and give them the cluster's values."""

import re
from collections.abc import Collection, Iterable, Mapping
from itertools import product

from holdfast.config.env_file import read_assignments
from holdfast.config.validation.plain_secrets import has_secret, is_secret
from holdfast.engines.app.weaknesses import is_for_development
from holdfast.features.init.compose.variables import THIRD_PARTY_SECRET
from holdfast.features.init.project.folder import SAMPLE_ENV_FILE, Plan, Project

_VARIABLE_READ = re.compile(
    r"""(?:\benv\.|\$\{?(?=[A-Z_]{4,}\b(?![.(]))|(?i:env|config)\w{,12}(?:[.:]+\w+)?[(\[:]\s*['"]"""
    r"""|\b(?=(?:DATABASE|REDIS)_URL\b))([A-Z][A-Z0-9_]+)\b"""
)
# Patterns for the variables that programs commonly read, with the cluster's variable of the same meaning.
_CACHE_VARIABLES = {
    r"REDIS(_?CLOUD|TOGO)?_(URL|URI)|(CELERY_)?BROKER(_URL)?|CELERY_RESULT_BACKEND|CACHE_URL": "CACHE_URL",
    r"REDIS_HOST": "CACHE_HOST",
    r"REDIS_PORT": "CACHE_PORT",
    r"REDIS_PASS(WORD)?": "CACHE_PASSWORD",
}
_DATABASE_PREFIX = r"(POSTGRES(QL)?_|PG_?|MYSQL_?|DB_|DATABASE_|SQL_|SPRING_DATASOURCE_)(SERVICE_)?"
DATABASE_VARIABLES = {
    rf"{_DATABASE_PREFIX}(URL|URI|DSN|CONNECTION_STRING)|SQLALCHEMY_DATABASE_URI": "DATABASE_URL",
    "DIRECT_(DATABASE_)?URL": "DATABASE_URL",
    rf"{_DATABASE_PREFIX}(HOST(NAME)?|SERVER)": "DB_HOST",
    rf"{_DATABASE_PREFIX}PORT": "DB_PORT",
    rf"{_DATABASE_PREFIX}USER(NAME)?": "DB_USER",
    rf"{_DATABASE_PREFIX}PASS(WORD)?": "DB_PASSWORD",
    rf"{_DATABASE_PREFIX}(NAME|DB|DATABASE)": "DB_NAME",
}
# Keys that only the application itself uses, so that any random value will do. The second pattern is for variables
# that the project asks its users to set.
_OWN_SECRET = re.compile(r"((APP|AUTH|COOKIE|DJANGO|JWT|NEXTAUTH|SESSION|(\w+_)?TOKEN)_)?SECRET(_KEY(_BASE)?)?")
_LIKELY_OWN_SECRET = re.compile(
    r"(?!.*WEBHOOK).*(SECRET(_KEY)?|SALT|(ENCRYPTION|SIGNING|SESSION)_KEY|ADMIN_PASSWORD)|APP_KEY"
)
_OWN_URL = re.compile(
    r"(NEXT_PUBLIC_)?(APP|(BETTER_|NEXT)?AUTH|BASE|PUBLIC|ROOT|SITE)_URL|SITE_ROOT|ORIGIN|\w*CSRF_TRUSTED_ORIGINS"
)
_OWN_DOMAIN = re.compile(r"((APP|DEFAULT|SITE)_)?DOMAIN|PHX_HOST")
# Holdfast sets these, or they describe the developer's computer.
_NOT_COPIED = re.compile(r"HOST(NAME)?|PORT|\w+_ENV|DJANGO_SETTINGS_MODULE|(\w+_)?(TEST|DEV|COMPOSE|DOCKER)_\w+")
# A sample value that is a placeholder, or is for the developer's computer.
_UNFIT_EXAMPLE = re.compile(
    r"(?i)[$@<\n]|^[.~/]|localhost|127\.0\.0\.1|sqlite|example|your|change|replace|xxx|\.\.\.|^(dev|debug|local|test)"
)


def find_variables(code: str) -> set[str]:
    """Return the names of the environment variables that source code appears to read."""
    return set(_VARIABLE_READ.findall(code))


def read_examples(project: Project) -> dict[str, str]:
    """Return the variables in the project's .env.example and in Heroku's app.json, with their values."""
    entries = project.read_json("app.json").get("env")
    examples = {
        name: str(entry.get("value", "") if isinstance(entry, dict) else entry)
        for name, entry in (entries.items() if isinstance(entries, dict) else ())
    }
    examples = read_assignments(project.read_all(SAMPLE_ENV_FILE)) | examples
    return {name: value for name, value in examples.items() if re.fullmatch("[A-Z][A-Z0-9_]*", name)}


def connect_variables(plan: Plan, names: Iterable[str]) -> set[str]:
    """Give a value to each variable whose name refers to the database, the cache, a key or the site's address.

    Returns the names of the variables that mean nothing to the cluster.
    """
    names, other_names = sorted(set(names) - {*plan.environment, *plan.secrets}), set()
    stores = _match_store_variables(plan, "database", DATABASE_VARIABLES, names)
    stores |= _match_store_variables(plan, "cache", _CACHE_VARIABLES, names)
    for name in names:
        if name in stores:
            # Holdfast replaces @@NAME@@ with the value of the cluster's variable NAME.
            plan.environment |= {name: f"@@{stores[name]}@@"} if stores[name] not in ("", name) else {}
        elif "cache" in plan.layers and re.fullmatch("REDIS_ENABLED|(USE|ENABLE)_REDIS", name):
            plan.environment[name] = "true"
        elif _OWN_SECRET.fullmatch(name):
            plan.secrets.append(name)
        elif _OWN_URL.fullmatch(name):
            plan.environment[name] = plan.url
        elif _OWN_DOMAIN.fullmatch(name):
            plan.environment[name] = plan.addresses[0]
        elif re.fullmatch("(APP_|DJANGO_)?ALLOWED_HOSTS", name):
            plan.environment[name] = ",".join(plan.addresses)
        elif not _NOT_COPIED.fullmatch(name):
            other_names.add(name)
    return other_names


def _match_store_variables(
    plan: Plan, layer: str, meanings: Mapping[str, str], names: Collection[str]
) -> dict[str, str]:
    """Return the cluster's variable for each name that describes a layer; "" if the name is for another engine.

    If no plain name has the address, names with a prefix count, such as SHOP_DB_HOST, unless the prefixes differ.
    """
    matches = [
        (match["own"] or "", name, meaning)
        for name, (pattern, meaning) in product(names, meanings.items())
        if (match := re.fullmatch(rf"(?P<own>\w+?_)??(?:{pattern})", name)) and not _NOT_COPIED.fullmatch(name)
    ]
    prefixes = {prefix for prefix, _, meaning in matches if meaning.endswith(("_URL", "_HOST"))}
    own_prefix = min(prefixes) if len(prefixes) == 1 else ""
    other_engine = "POSTGRES|PG" if plan.has_mariadb else "MYSQL"
    return {
        name: "" if re.match(other_engine, name.removeprefix(prefix)) else meaning
        for prefix, name, meaning in matches
        if prefix == own_prefix and layer in plan.layers
    }


def report_unconnected(plan: Plan, names: Collection[str]) -> None:
    """Add an obstacle for each store whose address or password the program would not get."""
    for layer, meanings in (("database", DATABASE_VARIABLES), ("cache", _CACHE_VARIABLES)):
        parts = {
            meaning.rpartition("_")[2] for meaning in _match_store_variables(plan, layer, meanings, names).values()
        }
        if layer in plan.layers and "URL" not in parts and not parts >= {"HOST", "PASSWORD"}:
            plan.obstacles.append(
                f"The code reads no {layer} settings from variables that init knows. Set its own under "
                f'`environment`, as in NAME: "@@{layer.upper()}_URL@@", or use --{layer} none.'
            )


def fill_variables(plan: Plan, project: Project, names: Collection[str], is_required: bool = False) -> None:
    """Give variables their sample values if those suit production, and list the others.

    If a variable ``is_required`` for the program to start, it is set all the same: to "", or to a random value if it
    is a secret, because anybody could forge signatures made with an empty key.
    """
    examples, copied_names, missing_names = read_examples(project), [], []
    # One password or unfit value shows that a whole group, such as QUEUE_*, describes the developer's service.
    unfit_names = (
        name for name, text in examples.items() if is_secret(name, "any value") or _UNFIT_EXAMPLE.search(text)
    )
    unfit_groups = {name.rpartition("_")[0] for name in unfit_names if name in names} - {""}
    for name in sorted(names):
        example = examples.get(name, "")
        if not is_required and (name.rpartition("_")[0] in unfit_groups or THIRD_PARTY_SECRET.fullmatch(name)):
            example = ""
        # A secret beside an ID or a key, as in FORUM_ID and FORUM_SECRET, comes from somebody else.
        has_partner = any(re.sub("SECRET(_KEY)?$", end, name) in examples.keys() - {name} for end in ("ID", "KEY"))
        is_private = is_secret(name, "any value") or has_secret(example)
        if is_for_development(name, "true"):
            plan.environment |= {name: "False"} if is_required else {}
        elif _LIKELY_OWN_SECRET.fullmatch(name) and not (has_partner or THIRD_PARTY_SECRET.fullmatch(name)):
            plan.secrets.append(name)
        elif example and not is_private and not _UNFIT_EXAMPLE.search(example):
            plan.environment[name] = example
            copied_names.append(name)
        else:
            missing_names.append(name)
            if is_required and is_private:
                plan.secrets.append(name)
            elif is_required:
                plan.environment[name] = ""
    if copied_names:
        plan.assumed.append(f"The project's sample values are right for {', '.join(copied_names)}.")
    if missing_names:
        state = "are required, and are empty or random for now" if is_required else "still lack a value"
        plan.to_do.append(f"These variables {state}. Use holdfast secret set: {', '.join(missing_names)}.")


def report_other_secrets(plan: Plan, names: Iterable[str]) -> None:
    """List the secrets among variables that the code reads, but that no sample file explains."""
    if secrets := sorted(name for name in names if is_secret(name, "any value") and name.isupper()):
        plan.to_do.append(
            f"The code also reads these secrets. If it needs them, use holdfast secret set: {', '.join(secrets)}."
        )


def report_local_data(plan: Plan, project: Project) -> None:
    """Report the variables and databases that the project has on this computer, but will not have on the cluster."""
    assignments = read_assignments(
        project.read_all(r"(.*/)?\.env(\.local|\.production)" + ("" if plan.needs_env else "?"))
    )
    local_names = {name for name, value in assignments.items() if value}
    cluster_patterns = "|".join((*DATABASE_VARIABLES, *_CACHE_VARIABLES, _NOT_COPIED.pattern, r"\w*DEBUG"))
    unset_names = local_names - {*plan.environment, *plan.secrets}
    if names := sorted(name for name in unset_names if not re.fullmatch(cluster_patterns, name)):
        plan.to_do.append(
            ".env is not deployed. Set the variables that the site needs with holdfast secret set: "
            f"{', '.join(names)}."
        )
    if databases := project.list_databases():
        plan.to_do.append(
            f"SQLite files are not deployed: {', '.join(databases)}. If the code only reads such a file, remove it "
            "from `exclude`. To move its data to the cluster, see docs/how-to/from-folder.md#bring-your-data."
        )
