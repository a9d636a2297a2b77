"""Collect the site's sources in one folder: docs/, the pages outside it, and the example files that pages link to.

Links are written for the repository, so that they work on a forge. They are translated for the site here.
"""

import json
import posixpath
import re
import shutil
import subprocess
import sys
from importlib.resources import files
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
# Any other file is shown as a listing.
SHOWN_AS_IS = (".md", ".svg", ".png")
PAGES_ELSEWHERE = ("*.md", "examples/*/*.md", "scripts/*/README.md", "src/holdfast/**/README.md")
# Code is matched first, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(r"^(`{3,})(?s:.*?)^\1$|`[^`]*`|\]\((?P<target>[^)\s#:]+)(?=[#)])", re.MULTILINE)
# They mention every subject, and would bury the page that helps.
NOT_SEARCHED = re.compile(r"CHANGELOG|examples/")
EXCLUDE_FROM_SEARCH = "---\nsearch: {exclude: true}\n---\n\n"
# Browsers start no worker from a file, so search would need a web server. They do start one from a blob.
WORKER_FROM_BLOB = """if (location.protocol === "file:")
  Worker = class extends Worker { constructor() { super(URL.createObjectURL(new Blob([%s]))) } }
"""


def uri(path: Path) -> str:
    """Return where a file or folder of the repository is among the site's sources."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    if path == ROOT / "README.md":
        return "overview.md"
    name = posixpath.relpath(path, ROOT).removeprefix("src/holdfast/")
    return name if path.suffix in SHOWN_AS_IS else f"{name}.md"


def pages() -> dict[str, Path]:
    """Return the repository's pages by their place on the site."""
    return {uri(path): path for pattern in ("docs/**/*.md", *PAGES_ELSEWHERE) for path in sorted(ROOT.glob(pattern))}


def linked(page: Path) -> set[Path]:
    targets = (found["target"] for found in CODE_OR_LINK.finditer(page.read_text()))
    return {(page.parent / target).resolve() for target in targets if target}


def translated(markdown: str, page: Path) -> str:
    """Return a page with its links as the site needs them."""

    def translate(found: re.Match[str]) -> str:
        if not found["target"]:
            return found[0]
        target = (page.parent / found["target"]).resolve()
        return "](" + posixpath.relpath(uri(target), posixpath.dirname(uri(page)) or ".")

    return CODE_OR_LINK.sub(translate, markdown)


def listing(path: Path) -> str:
    """Return a page that shows a file, or the files of a folder."""
    title = f"# `{path.relative_to(ROOT)}`\n\n"
    if path.is_file():
        return title + fenced(path)
    # Only what git tracks: an example that somebody has run has a vault beside it.
    argv = ["git", "-c", "safe.directory=*", "ls-files"]
    names = subprocess.run(argv, cwd=path, capture_output=True, text=True, check=False).stdout.splitlines()
    shown = "".join(f"## `{name}`\n\n{fenced(path / name)}" for name in names)
    return f"{title}This folder is part of Holdfast's source code.\n\n{shown}"


def fenced(path: Path) -> str:
    return f"````{path.suffix.removeprefix('.')}\n{path.read_text().rstrip()}\n````\n\n"


def write_sources(folder: Path) -> None:
    """Write the generator's configuration into ``folder``, and replace the site's sources in ``folder``/pages."""
    sources = folder / "pages"
    shutil.rmtree(sources, ignore_errors=True)
    shutil.copytree(DOCS, sources)
    shutil.copy(ROOT / "mkdocs.yml", folder)
    page_paths = set(pages().values())
    for path in filter(Path.exists, page_paths.union(*map(linked, page_paths))):
        target = sources / uri(path)
        target.parent.mkdir(parents=True, exist_ok=True)
        if path in page_paths:
            header = EXCLUDE_FROM_SEARCH if NOT_SEARCHED.match(uri(path)) else ""
            target.write_text(header + translated(path.read_text(), path))
        elif path.suffix in SHOWN_AS_IS:
            shutil.copy(path, target)
        else:
            target.write_text(EXCLUDE_FROM_SEARCH + listing(path))
    (worker,) = Path(str(files("zensical_ui"))).glob("templates/assets/javascripts/workers/search.*.js")
    (sources / "iframe-worker.js").write_text(WORKER_FROM_BLOB % json.dumps(worker.read_text()))


if __name__ == "__main__":
    write_sources(Path(sys.argv[1]))
