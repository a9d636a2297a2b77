"""The search for log files outside the journal."""

import time
from pathlib import Path

from holdfast.core.service.recent_logs import survey_files


def test_log_files_are_found_without_following_links(tmp_path: Path) -> None:
    for folder in ("data/storage/logs", "elsewhere/logs"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "app.log").write_text("ERROR the queue is full\n")
    (tmp_path / "data/link").symlink_to(tmp_path / "elsewhere")
    answer = survey_files([f"{tmp_path}/data/*/*/*.log"], time.time() + 1, onset_age_s=60)
    assert [template["source"] for template in answer["templates"]] == [f"{tmp_path}/data/storage/logs/app.log"]
