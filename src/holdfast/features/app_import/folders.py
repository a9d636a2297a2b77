"""Find the folders and volumes of an application on its hosts, for an import or an export."""

from dataclasses import replace

from holdfast.common.errors import UsageError
from holdfast.config.options.folders import shared_folder_paths, volume_folders
from holdfast.config.options.volumes import CONTENTS, is_volume, paths_inside
from holdfast.config.spec import ApplicationOptions
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.features.app_import.uploads import BulkLoad, LocalCopy, UploadFolder


def find_upload_folders(design: Design, application: str, folder: str) -> tuple[UploadFolder, ...]:
    """Return the location of an application's ``folder`` on each of its hosts.

    If ``folder`` is "", the application's only shared folder is used. Raises UsageError if no single folder matches.
    """
    options = ApplicationOptions.of(design.spec.layers[application])
    all_folders = options.kept_folders
    if not all_folders:
        hint = "add `files: [uploads]` to it in the cluster file (`volumes` for an image), then run holdfast apply"
        raise UsageError(f"layer {application} has no folder for files: {hint}")
    candidates = tuple(options.shared_files(design.spec)) or all_folders
    if folder not in all_folders and (folder or len(candidates) > 1):
        raise UsageError(f"which folder of {application}? --into takes one of: {', '.join(all_folders)}")
    members = design.members_of(design.member_name_for(application))
    return tuple(_locate_folder(design, member, folder or candidates[0]) for member in members)


def _locate_folder(design: Design, member: Member, name: str) -> UploadFolder:
    host_command, context = design.components[member.component].releases.host_command, design.contexts[member]
    folder = UploadFolder(member, name, lambda argv: host_command(context, argv) if host_command else argv)
    if is_volume(name):
        directory = f"{volume_folders(context.spec, context.layer)[name]}/{CONTENTS}"
        mount_points = paths_inside(name, ApplicationOptions.of(context.layer).mount_points)
        folder = replace(folder, directory=directory, mount_points=mount_points)
    if not (path := shared_folder_paths(context.spec, context.layer).get(name, "")):
        return folder
    terms = context.bindings_of(SharedFolderTerms)[0].offer.terms
    copy_path = terms.path_in_local_copy(folder.directory or path)
    local_copy = LocalCopy(copy_path, terms.check_copy_argv, path) if copy_path else None
    # A bulk load, the fast way to import many files, can write only to the top level of a shared folder. A volume
    # keeps its files in a subfolder, so it cannot use one.
    bulk_load = None if is_volume(name) else BulkLoad(terms.bulk_load, path)
    return replace(folder, is_shared=True, bulk_load=bulk_load, local_copy=local_copy)
