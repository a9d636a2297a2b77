"""MkDocs hooks that put the pages outside docs/ on the site, and the example files that pages link to.

Links are written for the repository, so that they work on a forge. They are translated here, and MkDocs checks them.
"""

import json
import posixpath
import re
import subprocess
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
# Any other file is shown as a listing.
SHOWN_AS_IS = (".md", ".svg", ".png")
PAGES_ELSEWHERE = ("*.md", "examples/*/*.md", "src/holdfast/components/*/README.md")
# Code is matched first, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(r"^(`{3,})(?s:.*?)^\1$|`[^`]*`|\]\((?P<target>[^)\s#:]+)(?=[#)])", re.MULTILINE)
# They mention every subject, and would bury the page that helps.
NOT_SEARCHED = re.compile(r"CHANGELOG|long-tests|soak-matrix|examples/")
# Whoever searches most likely wants to do something, and may be in a hurry.
SEARCH_BOOSTS = {"troubleshooting.md": 4, "how-to": 2}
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


def expanded(nav: Any) -> Any:
    """Return the navigation with each pattern replaced by the pages that match, named by what its star stands for."""
    if isinstance(nav, list):
        return [expanded(each) for each in nav]
    if isinstance(nav, dict):
        return {title: expanded(each) for title, each in nav.items()}
    if "*" not in nav:
        return nav
    pattern = re.escape(nav).replace(r"\*", "([a-z0-9_-]+)")
    return [{found[1]: name} for name in pages() if (found := re.fullmatch(pattern, name))]


def on_config(config: MkDocsConfig) -> None:
    config.nav = expanded(config.nav)


def on_files(files: Files, config: MkDocsConfig) -> None:
    written = set(pages().values())
    for path in sorted(written.union(*map(linked, written))):
        if path.is_relative_to(DOCS) or not path.exists():
            continue
        content = path.read_bytes() if path.suffix in SHOWN_AS_IS else listing(path).encode()
        files.append(File.generated(config, uri(path), content=content, inclusion=InclusionLevel.NOT_IN_NAV))
    (worker,) = (each for each in files if re.search(r"workers/search\..*\.js$", each.src_uri))
    (shim,) = config.extra["polyfills"]
    files.append(File.generated(config, shim, content=WORKER_FROM_BLOB % json.dumps(worker.content_string)))


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    name = page.file.src_uri
    source = pages().get(name)
    is_searched = source and not NOT_SEARCHED.match(name)
    page.meta["search"] = {"exclude": not is_searched, "boost": SEARCH_BOOSTS.get(name.split("/")[0], 1)}
    return translated(markdown, source) if source else markdown
