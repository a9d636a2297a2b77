"""The requests that the core sends to servers, each with the helper that answers it.

They are apart from the helpers, so that a command need not import the code for servers. A feature's helper has the
type of its request in its own module.
"""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from holdfast.core.service.protocol import Data, Helper


class LookRequest(TypedDict):
    """Compare parts with their state on the server."""

    parts: Sequence[Data]
    partial: NotRequired[bool]
    claims: NotRequired[Data]


class ActRequest(TypedDict, total=False):
    """Apply the parts of ``members``, after removing files and stopping units. The rest goes into the ledger."""

    members: Sequence[Data]
    remove: list[str]
    stop: list[str]
    vault: str
    version: str
    design: str
    design_version: str
    format: int


class ObserveRequest(TypedDict):
    """Run probes or other collectors."""

    probes: Sequence[Data]
    max_parallel: NotRequired[int]


class SurveyRequest(TypedDict):
    """Run the probes, and check the units of ``packages`` and the unpacked ``archives``."""

    probes: Sequence[Data]
    packages: Data
    archives: dict[str, str]


class EvidenceRequest(TypedDict):
    """Collect evidence about units, folders (with their expected owners) and connections."""

    units: list[str]
    folders: dict[str, str]
    ports: Sequence[tuple[str, int]]


class DiskTrafficRequest(TypedDict):
    """Measure the disk traffic of units."""

    units: Sequence[str]


class ConnectRequest(TypedDict):
    """Connect to each (address, port)."""

    targets: Sequence[tuple[str, int]]


class HoldRequest(TypedDict):
    """Hold the server's lock."""

    owner: Data


class TaskRequest(TypedDict):
    """Start a task, or follow the running one if ``argv`` is empty."""

    argv: Sequence[str]
    what: str
    timeout_s: NotRequired[float]
    low_priority: NotRequired[bool]
    stream_output: NotRequired[bool]


class DataCommandRequest(TypedDict):
    """Run a command until it ends or stalls."""

    argv: Sequence[str]
    stdin: str


class UnpackRequest(TypedDict, total=False):
    """Ask for missing ``pieces``, store one ``piece``, or unpack an archive."""

    path: str
    pieces: list[str]
    piece: str
    size_bytes: int
    keep: int
    beside: str
    unit: str


class BuildRequest(TypedDict):
    """Build a release; `core/service/build.py` explains the fields."""

    home: str
    packages: list[str]
    install: list[str]
    inputs: dict[str, str]
    finish: list[str]
    environment: dict[str, str]
    on_server: bool
    secret_variables: str
    user_id: int
    rules: str
    outputs: list[str]
    release_dir: str
    dependencies_dir: str
    known_pieces: list[str]
    source: str
    pieces: dict[str, str]
    size_bytes: int


class StateRequest(TypedDict, total=False):
    """Read a file of the server's copy of the state, store one, or switch to a new state."""

    file_to_read: str
    file_to_store: str
    size_bytes: int
    files: dict[str, str]
    names: list[str]
    stamp: Data
    private: bool


class StorageRequest(TypedDict):
    """Download files from off-site storage."""

    package: str
    files: dict[str, str]
    argv: Sequence[str]
    target: str


class TransferOptions(TypedDict, total=False):
    """The fields that only some steps of a transfer need."""

    patterns: Sequence[str]
    names: list[str]
    remove: Sequence[str]
    size_bytes: int


class TransferRequest(TransferOptions):
    """Perform one step of a copy between two servers."""

    step: str
    folder: str
    user: str


class RetireRequest(TypedDict):
    """Stop ``member``, or else clear the whole server."""

    vault: str
    member: NotRequired[str]
    keep: NotRequired[list[str]]
    discard: NotRequired[list[str]]
    system: NotRequired[list[str]]
    unmask: NotRequired[list[str]]


LOOK = Helper[LookRequest](f"{__package__}.look")
ACT = Helper[ActRequest](f"{__package__}.act")
OBSERVE = Helper[ObserveRequest](f"{__package__}.observe")
SURVEY = Helper[SurveyRequest](f"{__package__}.survey")
EVIDENCE = Helper[EvidenceRequest](f"{__package__}.evidence")
DISK_TRAFFIC = Helper[DiskTrafficRequest](f"{__package__}.disk_traffic")
CONNECT = Helper[ConnectRequest](f"{__package__}.connect")
HOLD = Helper[HoldRequest](f"{__package__}.hold")
TASK = Helper[TaskRequest](f"{__package__}.task")
DATA_COMMAND = Helper[DataCommandRequest](f"{__package__}.data_command")
UNPACK = Helper[UnpackRequest](f"{__package__}.unpack")
BUILD = Helper[BuildRequest](f"{__package__}.build")
STATE = Helper[StateRequest](f"{__package__}.state")
STORAGE = Helper[StorageRequest](f"{__package__}.storage")
TRANSFER = Helper[TransferRequest](f"{__package__}.transfer")
RETIRE = Helper[RetireRequest](f"{__package__}.retire")
