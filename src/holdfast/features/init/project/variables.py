"""Find the environment variables that a project reads, and give them the cluster's values."""

import re
from collections.abc import Collection, Iterable

from holdfast.config.validation.plain_secrets import has_secret, is_secret
from holdfast.engines.app.weaknesses import is_for_development
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.stores import CACHE_VARIABLES, DATABASE_VARIABLES

_VARIABLE_READ = re.compile(
    r"""(?:\benv\.|\b(?:environ|env|ENV|getenv|Getenv|LookupEnv|config)(?:\.\w+)?[(\[]\s*['"])([A-Z][A-Z0-9_]+)\b"""
)
_ASSIGNMENT = re.compile(r"""(?m)^(?:export +)?([A-Z][A-Z0-9_]*) *= *["']?([^\s"'#]*)""")
_EXAMPLE_FILE = r"\.?env[._-](example|sample|dist|template)|\.?(example|sample)\.env"
# Keys that only the application itself uses, so that any random value will do.
_OWN_SECRET = re.compile(r"((APP|AUTH|COOKIE|DJANGO|JWT|NEXTAUTH|SESSION|(\w+_)?TOKEN)_)?SECRET(_KEY(_BASE)?)?")
_OWN_URL = re.compile(r"(NEXT_PUBLIC_)?(APP|AUTH|BASE|NEXTAUTH|SITE)_URL|SITE_ROOT|ORIGIN|\w*CSRF_TRUSTED_ORIGINS")
_OWN_DOMAIN = re.compile(r"((APP|DEFAULT|SITE)_)?DOMAIN")
# Holdfast sets these, or they describe the developer's computer.
_NOT_COPIED = re.compile(r"HOST(NAME)?|PORT|\w+_ENV|DJANGO_SETTINGS_MODULE")


def find_variables(code: str) -> set[str]:
    """Return the names of the environment variables that source code appears to read."""
    return set(_VARIABLE_READ.findall(code))


def read_examples(project: Project) -> dict[str, str]:
    """Return the variables in the project's .env.example, with their values."""
    return dict(_ASSIGNMENT.findall(project.read_all(_EXAMPLE_FILE)))


def connect_variables(plan: Plan, names: Iterable[str]) -> set[str]:
    """Give a value to each variable whose name refers to the database, the cache, a key or the site's address.

    Returns the names of the other variables.
    """
    cluster_variables = DATABASE_VARIABLES if "database" in plan.layers else {}
    cluster_variables = cluster_variables | (CACHE_VARIABLES if "cache" in plan.layers else {})
    other_names = set()
    for name in sorted(set(names) - {*plan.environment, *plan.secrets}):
        matches = (target for pattern, target in cluster_variables.items() if re.fullmatch(pattern, name))
        cluster_name = next(matches, "")
        if cluster_name and cluster_name != name:
            # Holdfast replaces @@NAME@@ with the value of the cluster's variable NAME.
            plan.environment[name] = f"@@{cluster_name}@@"
        elif _OWN_SECRET.fullmatch(name):
            plan.secrets.append(name)
        elif _OWN_URL.fullmatch(name):
            plan.environment[name] = plan.url
        elif _OWN_DOMAIN.fullmatch(name):
            plan.environment[name] = plan.addresses[0]
        elif name.endswith("ALLOWED_HOSTS"):
            plan.environment[name] = ",".join(plan.addresses)
        elif not cluster_name and not _NOT_COPIED.fullmatch(name):
            other_names.add(name)
    return other_names


def fill_variables(plan: Plan, project: Project, required_names: Collection[str]) -> None:
    """Set the variables that the project may need in order to start.

    Each gets its value from the example file if that is harmless, and otherwise "". A secret gets a random value
    instead, because anybody could forge signatures made with an empty key.
    """
    examples, copied_names, unknown_names = read_examples(project), [], []
    for name in sorted(required_names):
        example = examples.get(name, "")
        is_debug_switch = is_for_development(name, "true")
        if is_debug_switch:
            plan.environment[name] = "False"
        elif is_secret(name, "any value"):
            plan.secrets.append(name)
            unknown_names.append(name)
        elif example and not has_secret(example) and not re.search("[$@]", example):
            plan.environment[name] = example
            copied_names.append(name)
        else:
            plan.environment[name] = ""
            unknown_names.append(name)
    if copied_names:
        plan.assumed.append(f"{', '.join(copied_names)}: the values in the project's example file are right.")
    if local_names := [name for name in copied_names if re.search(r"localhost|127\.0\.0\.1|sqlite", examples[name])]:
        plan.to_do.append(
            "Check these variables; their example values look like local development settings: "
            f"{', '.join(local_names)}."
        )
    if unknown_names:
        plan.to_do.append(
            f"These variables are empty or random until you run holdfast secret set: {', '.join(unknown_names)}."
        )


def report_local_data(plan: Plan, project: Project) -> None:
    """Report the variables and databases that the project has on this computer, but will not have on the cluster."""
    assignments = _ASSIGNMENT.findall(project.read_all(r"(.*/)?\.env(\.local|\.production)?"))
    local_names = {name for name, value in assignments if value}
    cluster_patterns = "|".join((*DATABASE_VARIABLES, *CACHE_VARIABLES, _NOT_COPIED.pattern, r"\w*DEBUG"))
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
