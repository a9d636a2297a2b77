"""The program on servers can read the settings that a design gives it."""

import json

from holdfast.engines.backup.restic.service.settings import SETTINGS, ResticSettings
from holdfast.host import records
from tests.support.layouts import files, home


def test_the_settings_of_a_design_can_be_read() -> None:
    content = files(home("restic"))["a"][str(SETTINGS)].content
    settings = records.load(ResticSettings, json.loads(content))
    assert settings.file_repositories
    assert all(repository.location for repository in settings.file_repositories)
