"""Close the applications that may offer an installer with a password at the edge, until the user has set them up."""

import json
import secrets
import subprocess
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from holdfast.common.errors import KnownError
from holdfast.common.text import join_names
from holdfast.config.sources.project_folder import STATE_FOLDER, ProjectFolder
from holdfast.config.sources.tree import Tree
from holdfast.engines.app.installer import may_offer_installer
from holdfast.engines.app.spec import AppOptions
from holdfast.features.init.new_files import write_files
from holdfast.features.init.planning.first_file import add_stamp, is_unedited
from holdfast.features.init.project.folder import read_project
from holdfast.state.folder import claim, keep_out_of_git
from holdfast.state.lab_state import INSTALLER_PASSWORD
from holdfast.state.vault import make_private_folder

HASH_FILE, USER = "installer.htpasswd", "installer"
_STAMP = "# Written by holdfast init: "


@dataclass(frozen=True, slots=True)
class ClosedSites:
    """The applications to close, for a cluster file in ``folder``: the domains of each, by its layer's name."""

    folder: Path
    domains: Mapping[str, Collection[str]]

    @classmethod
    def among(cls, layers: Mapping[str, Mapping[str, Any]], folder: Path) -> Self:
        """Choose from layers that are about to be written, and so may still have errors."""
        domains = {}
        for name, values in layers.items():
            if values.get("kind", name) == "app":
                options, tree = AppOptions.model_construct(**values), Tree((), lambda _name: "")
                if options.source:
                    project = read_project(folder / options.source)
                    tree = Tree(project.names, project.read)
                if may_offer_installer(options, tree):
                    domains[name] = options.domains
        return cls(folder, domains)

    @property
    def edge_options(self) -> tuple[str, ...]:
        """The edge's option that closes the applications, as YAML; none if there are none."""
        places = [place for domains in self.domains.values() for place in domains or ("/",)]
        rules = ", ".join(f"{json.dumps(place)}: {HASH_FILE}" for place in places)
        return (f"passwords: {{{rules}}}",) if places else ()

    @property
    def instructions(self) -> tuple[str, ...]:
        """The sentence that says how to set the applications up and open them; none if there are none."""
        sentence = (
            f"The edge asks for a password before {join_names(list(self.domains))}, so that no stranger can complete "
            f"an installer. After the apply, log in as {USER} with the password in {STATE_FOLDER}/"
            f"{INSTALLER_PASSWORD}, and create the administrator. To open a site, write `installed: true` in its "
            "layer, remove it from the edge's `passwords`, and apply again."
        )
        return (sentence,) if self.domains else ()

    def write_with(self, texts: Mapping[str, str], replaceable: Collection[str] = ()) -> None:
        """Write files as `write_files` does, and a new password if one is needed. Raises KnownError."""
        if not self.domains:
            write_files(self.folder, texts, replaceable)
            return
        password = secrets.token_urlsafe(18)
        if is_unedited(ProjectFolder(self.folder).read(HASH_FILE), _STAMP):
            replaceable = (*replaceable, HASH_FILE)
        write_files(self.folder, {**texts, HASH_FILE: add_stamp(f"{USER}:{_hash(password)}\n", _STAMP)}, replaceable)
        state = self.folder / STATE_FOLDER
        claim(state)
        make_private_folder(state)
        keep_out_of_git(state)
        write_files(state, {INSTALLER_PASSWORD: f"{password}\n"}, (INSTALLER_PASSWORD,), 0o600)


def _hash(password: str) -> str:
    """Return a password's hash for nginx. The one that macOS can make too is enough for a random password."""
    argv = ("openssl", "passwd", "-apr1", "-stdin")
    try:
        return subprocess.run(argv, input=password, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        raise KnownError("nothing was written, because `openssl passwd` does not work: install openssl") from None
