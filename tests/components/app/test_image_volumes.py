"""Images whose volumes a restart would erase. tests/lab/test_application_safety.py has those of the real Podman."""

import json
from hashlib import sha256
from pathlib import Path

import pytest

from holdfast.components.app.service.volumes import read_volumes, refuse_volumes
from holdfast.host.errors import HostError


def write_image(folder: Path, config: object) -> Path:
    def write_blob(content: object) -> dict[str, str]:
        data = json.dumps(content).encode()
        (folder / "blobs/sha256" / sha256(data).hexdigest()).write_bytes(data)
        return {"digest": f"sha256:{sha256(data).hexdigest()}"}

    (folder / "blobs/sha256").mkdir(parents=True)
    manifest = write_blob({"config": write_blob({"config": config})})
    (folder / "index.json").write_text(json.dumps({"manifests": [manifest]}))
    return folder


@pytest.mark.parametrize(
    ("config", "volumes"),
    [(None, set()), ({"Volumes": None}, set()), ({"Volumes": {"/data/": {}, "a/../b": {}}}, {"/data", "/b"})],
)
def test_volumes_are_read_however_they_are_spelled(config: object, volumes: set[str], tmp_path: Path) -> None:
    assert read_volumes(write_image(tmp_path, config)) == volumes


def test_an_unreadable_image_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HostError, match="cannot tell"):
        read_volumes(write_image(tmp_path, {"Volumes": 7}))


def test_only_the_kept_folder_itself_and_discarded_paths_pass() -> None:
    refuse_volumes("app", ["/cache"], {"/cache", "/var/lib/app"}, set())
    with pytest.raises(HostError, match=r'discard_volumes: \["/cache", "/var/lib/app/data"\]'):
        refuse_volumes("app", ["/cache"], {"/cache", "/var/lib/app/data"}, set())


def test_a_new_image_does_not_erase_the_volume_of_the_running_one() -> None:
    with pytest.raises(HostError, match="podman cp app:/data /root/app-data"):
        refuse_volumes("app", [], set(), {"/data"})
