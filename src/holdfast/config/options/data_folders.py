"""The options that name an application's data on disk: its folders, and the volumes of its image."""

from typing import Annotated, Literal

from pydantic import Field

from holdfast.config.fields import DataFolders, ImagePath, LocalFolders, Section, matching

ScratchPath = Annotated[
    str, matching(r"(/?(?!\.\.(/|$))[\w.@+ -]+(/|$))+", "a path such as thumbnails or /app/thumbnails")
]


class DataFolderOptions(Section):
    """A part of `ApplicationOptions`. `folders.py` says where the data is stored."""

    files: DataFolders = ()
    local: LocalFolders = ()
    scratch: tuple[ScratchPath, ...] = Field(
        default=(),
        description="Folders or files whose loss does no harm, such as thumbnails. They are neither shared nor "
        "backed up, and neither `check` nor `status` reports them. Paths are as in `files`, or else absolute.",
    )
    start_empty: tuple[str, ...] = Field(
        default=(),
        description="The new databases, caches and folders on which the application may start empty, although its "
        "old data stays elsewhere. `plan` prints the entries when it refuses such an edit. They may be removed after "
        "the apply.",
    )
    public: tuple[str, ...] = Field(
        default=(),
        description="What visitors of a static or PHP site may fetch although it is private by default. Name files "
        "by their path in `source`, where * stands for any text: [app.zip, 'api/*.yaml']. A folder's archives are "
        "served. In a PHP site, an entry of `files` or `writable` is closed unless it is named here, or is a usual "
        "folder for uploads.",
    )
    keep_newer_files: bool = Field(
        default=False,
        description="When a folder becomes shared, two hosts may have different files of the same name. `apply` then "
        "stops. If this is true, it shares the newer one; the other stays on its host, in `NAME.before-sharing`.",
    )
    local_sessions: bool = Field(
        default=False,
        description="Allows sessions in files or in memory on several hosts, as in a PHP site without a cache. Each "
        "host then has its own, so visitors lose any login or cart that is kept in one.",
    )
    allow_shared_sqlite: bool = Field(
        default=False,
        description="Allows SQLite databases in shared folders. **One that is written to may be damaged, and so may "
        "its backups.** It is safe for files that nobody changes, such as uploaded documents.",
    )
    exclude: tuple[str, ...] = Field(
        default=(),
        description="Files and folders in `source` that stay out of releases: [.env, '*.sqlite3', /media]. A pattern "
        "with a / is a path from the top of the source. Others match a name in any folder.",
    )
    include: tuple[str, ...] = Field(
        default=(),
        description="Files and folders in `source` that go into releases although git ignores them: "
        "[/vendor, /dist]. The patterns are those of `exclude`, which wins. Only these files may be hard links to "
        "files elsewhere.",
    )
    volumes: dict[ImagePath, Literal["shared", "local", "temporary"]] = Field(
        default_factory=dict,
        description="The container's data folders and their kinds: {/data: shared}. A `shared` folder is the same on "
        "all hosts, and needs a layer with `kind: files`. A `local` folder is separate on each host. Both kinds are "
        "backed up. A `temporary` folder is erased at every restart. Each VOLUME of the image must be named here.",
    )

    @property
    def kept_volumes(self) -> tuple[str, ...]:
        """The paths of the volumes that are not temporary, sorted."""
        return tuple(sorted(path for path, kind in self.volumes.items() if kind != "temporary"))

    @property
    def kept_folders(self) -> tuple[str, ...]:
        """The folders that are backed up, imported and exported: those in ``files`` and in `kept_volumes`."""
        return (*self.files, *self.kept_volumes)

    @property
    def mount_points(self) -> tuple[str, ...]:
        """The paths in a container at which a volume or a file is mounted."""
        return tuple(self.volumes)

    @property
    def shareable_folders(self) -> tuple[str, ...]:
        """The entries of `kept_folders` that all hosts share if there is a layer of kind ``files``."""
        folders = (folder for folder in self.files if folder not in (*self.local, "."))
        return (*folders, *(path for path in self.kept_volumes if self.volumes[path] == "shared"))

    @property
    def closes_files_within_s(self) -> float:
        """How long the application may keep writing to open files in shared folders after a switch between sites."""
        return 0.0
