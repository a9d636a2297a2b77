"""Real repositories for tests."""

import subprocess
from pathlib import Path


def git(folder: Path, *words: str | Path) -> str:
    """Run git in a folder, and return what it prints."""
    settings = ("user.name=Test", "user.email=test@example.org", "protocol.file.allow=always")
    argv = ("git", "-C", folder, *(word for setting in settings for word in ("-c", setting)), *words)
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()


def commit_all(folder: Path, subject: str = "First") -> None:
    """Commit all that git does not ignore, in a new repository if there is none."""
    git(folder, "init")
    git(folder, "add", "--all")
    git(folder, "commit", "--allow-empty", "-m", subject)
