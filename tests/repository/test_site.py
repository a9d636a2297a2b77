"""The documentation site builds without a broken link, shows pages as a forge does, and needs no internet."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from holdfast.core.registry import registry
from scripts.site_sources import pages, translated, write_sources
from tests.support import project
from tests.support.project import ROOT


@pytest.mark.parametrize(
    ("page", "written", "wanted"),
    [
        ("docs/limits.md", "[a](../src/holdfast/engines/app/README.md#b)", "[a](engines/app/README.md#b)"),
        ("src/holdfast/engines/app/README.md", "[a](../../../../docs/limits.md)", "[a](../../limits.md)"),
        ("docs/how-to/php.md", "[`a`](../../examples/php)", "[`a`](../examples/php.md)"),
        ("README.md", "![a](docs/pictures/cluster.svg)", "![a](pictures/cluster.svg)"),
    ],
)
def test_links_are_translated(page: str, written: str, wanted: str) -> None:
    assert translated(written, ROOT / page) == wanted


@pytest.mark.parametrize("text", ["[a](https://example.org/b)", "[a](#b)", "`a[0](b)`", "```\na[0](b)\n```"])
def test_code_and_other_links_stay(text: str) -> None:
    assert translated(text, ROOT / "README.md") == text


def test_every_page_has_a_line_in_the_configuration() -> None:
    listed = set(re.findall(r"\S+\.md$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE))
    assert listed <= set(pages())
    assert [uri for uri in pages() if uri not in listed and not uri.startswith("examples/plans/")] == []


def structure(html: str) -> list[str]:
    return re.findall(r"<(/?(?:ul|ol|li|pre|tr|h\d|strong|em|code|blockquote))\b", html)


def article(site: Path, uri: str) -> str:
    html = (site / uri.replace("README", "index")).with_suffix(".html").read_text()
    return html[html.index("<article") : html.index("</article>")]


@pytest.mark.slow
def test_the_site_is_sound(tmp_path: Path) -> None:
    """One test, because each worker would build the site again."""
    write_sources(tmp_path)
    argv = [sys.executable, "-m", "zensical", "build"]
    built = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert built.returncode == 0, built.stdout + built.stderr
    site = tmp_path / "site"

    home = (site / "index.html").read_text()
    assert [
        name for name in registry() if f'{project.COMPONENTS[name].relative_to(project.SRC)}/index.html"' not in home
    ] == []
    assert "gunicorn" in article(site, "examples/django.md") or not (ROOT / ".git").exists()

    loads = re.compile(r'<(?:script|link|img)\b[^>]*="(?:https?:)?//[^"]*')
    assert {found for path in site.rglob("*.html") for found in loads.findall(path.read_text())} == set()

    forge = MarkdownIt().enable("table")
    garbled = [
        uri
        for uri, path in pages().items()
        if structure(article(site, uri)) != structure(forge.render(path.read_text()))
    ]
    assert garbled == [], "put a blank line before a list; in a list, indent by four spaces and put code in fences"
