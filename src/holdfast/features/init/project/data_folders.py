"""Find the folders inside a project to which its program writes. On the servers, the code is read-only."""

import re

from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.project.folder import Plan, Project, anchor_pattern

_PRIVATE_NAME = r"([\w-]+[_-])?data|storage"
_DATA_NAME = rf"{_PRIVATE_NAME}|uploads?"


def find_data_folders(project: Project, code: str) -> list[str]:
    """Return the top-level folders that have a name such as data, are kept out of git, and are named in ``code``."""
    existing_names = {path.partition("/")[0] for path in project.names if "/" in path}
    names = existing_names | set(re.findall(r"(?m)^/?([\w-]+)", project.read(".gitignore")))
    candidates = sorted(name for name in names if re.fullmatch(_DATA_NAME, name))
    return [name for name in candidates if _is_kept_out_of_git(project, name) and _is_used_as_path(name, code)]


def _is_kept_out_of_git(project: Project, folder: str) -> bool:
    """Return whether git has nothing in a folder but hidden files, such as .gitkeep."""
    rules, own_rules = project.read(".gitignore"), project.read(f"{folder}/.gitignore")
    # A rule that begins with ! makes an exception for a file.
    if re.search(rf"(?m)^!/?{folder}/\w", rules) or re.search(r"(?m)^!/?\w", own_rules):
        return False
    if re.search(rf"(?m)^/?{folder}(/\**)?\s*$", rules):
        return True
    paths = (name.removeprefix(f"{folder}/") for name in project.names if name.startswith(f"{folder}/"))
    return all(is_excluded(path, (".*", *own_rules.split())) for path in paths)


def _is_used_as_path(name: str, code: str) -> bool:
    """Return whether ``code`` has a path such as ``join(root, "NAME")``, ``root / "NAME"`` or ``"./NAME"``."""
    joined = rf"""(?:(?:join|resolve|Path)\([^;\n]{{0,200}}|/ |dest: )['"]{name}['"]"""
    literal = rf"""['"`][./]*/{name}['"`/]|['"`]{name}/"""
    return bool(re.search(f"{joined}|{literal}", code))


def is_private_data(folder: str) -> bool:
    """Return whether a folder's name suggests a program's own data, rather than uploads."""
    return bool(re.fullmatch(_PRIVATE_NAME, folder))


def plan_data_folders(project: Project, plan: Plan, code: str) -> list[str]:
    """Share the folders that a program writes to, at their usual paths in its code. Return their names."""
    folders = [name for name in find_data_folders(project, code) if anchor_pattern(name) not in plan.exclude]
    for folder in folders:
        plan.share_folder(project, folder)
    plan.app["writable"] = folders
    plan_single_instance(plan, folders)
    return folders


def plan_single_instance(plan: Plan, folders: list[str]) -> None:
    """Run the program on one server at a time if ``folders`` may hold more than uploads."""
    if names := ", ".join(f"{folder}/" for folder in folders if is_private_data(folder)):
        plan.app["single"] = True
        plan.assumed.append(
            f"The program keeps data in {names}, so one server at a time runs it (docs/how-to/single.md). "
            "If only uploads are there, remove `single`."
        )
