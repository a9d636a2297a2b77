"""Find the folders inside a project to which its program writes. On the servers, the code is read-only."""

import posixpath
import re
from collections.abc import Sequence

from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.compose.files import list_published_volumes
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.stores import SQLITE, find_databases

_DATA_NAME = r"((public|static)/)?(([\w-]+[_-])?data|storage|uploads?)"
_UPLOAD_LIBRARY = re.compile(r"multer|formidable|express-fileupload|@fastify/multipart|carrierwave|paperclip|shrine")
_UPLOAD_CODE = re.compile(r"request\.files|UploadFile\b|(File|Image)Field\(|\.FormFile\(|MultipartFile")


def find_data_folders(project: Project, code: str) -> list[str]:
    """Return the folders that have a name such as data, are kept out of git, and are named in ``code``."""
    existing_names = {posixpath.dirname(path) for path in project.names} | {
        path.split("/")[0] for path in project.names if "/" in path
    }
    names = existing_names | set(re.findall(r"(?m)^/?((?:public/|static/)?[\w-]+)", project.read(".gitignore")))
    candidates = sorted(name for name in names if re.fullmatch(_DATA_NAME, name))
    return [
        name
        for name in candidates
        if _is_kept_out_of_git(project, name) and _is_used_as_path(posixpath.basename(name), code)
    ]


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


def plan_uploads(project: Project, plan: Plan, volumes: Sequence[str], has_sqlite: bool) -> None:
    """Keep the folders that a program writes to, at their usual paths. Its image's ``volumes`` are among them."""
    guess, doubt = list(volumes) or find_data_folders(project, project.code), ""
    if not volumes and re.search(r"has_(one|many)_attached|has_rich_text", project.code):
        guess.append("storage")
    has_uploads = _UPLOAD_CODE.search(project.code) or any(map(_UPLOAD_LIBRARY.fullmatch, project.dependencies))
    may_use_sqlite = SQLITE in find_databases(project.dependencies) or (
        "database" not in plan.layers and "backends.sqlite3" in project.code
    )
    if plan.has_own_image and not guess and (guess := list_published_volumes(project.folder)):
        doubt = "The Compose file gives volumes to a published image, which may be this one."
    elif not guess and (has_uploads or has_sqlite or may_use_sqlite):
        doubt = f"The program {'takes uploads' if has_uploads else 'has code for SQLite'}, but its folder is unknown."
    elif guess and not volumes and plan.work_dir == "/":
        doubt = "The Dockerfile does not say where the program's folders are."
    folders = list(dict.fromkeys((*volumes, *plan.choose_folders(guess, doubt))))
    for folder in folders:
        plan.share_folder(project, folder)
    if not plan.work_dir:
        plan.app["writable"] = folders
    if has_sqlite:
        keep_on_one_server(plan)
    else:
        plan_single_instance(plan, folders)


def keep_on_one_server(plan: Plan) -> None:
    """Make the application's folders local, because SQLite would be damaged in shared ones."""
    plan.layers.pop("uploads", None)
    plan.app |= {"volumes": dict.fromkeys(plan.app.get("volumes", ()), "local"), "local": plan.app.get("files", [])}
    if not (plan.app["volumes"] or plan.app["local"]):
        plan.obstacles.append(
            "SQLite's file would be lost, because no folder is kept. Name its folder with --uploads."
        )
    plan.to_do.append("One server runs the site. SQLite's file must be in one of the folders that are backed up.")


def plan_single_instance(plan: Plan, folders: Sequence[str]) -> None:
    """Run the program on one server at a time if ``folders`` may hold more than uploads."""
    private_name = r".*data" if "database" in plan.layers else r"(?!.*(uploads?|media)$).*"
    if names := ", ".join(f"{folder}/" for folder in folders if re.fullmatch(private_name, folder)):
        plan.app["single"] = True
        plan.assumed.append(
            f"The program keeps data in {names}, so one server at a time runs it (docs/how-to/single.md). "
            "If only uploads are there, remove `single`."
        )
