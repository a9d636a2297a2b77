"""The documentation site builds without a broken link, shows pages as a forge does, and needs no internet."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from holdfast.components import registry
from scripts.site_hooks import pages, translated
from tests.support.project import ROOT


@pytest.mark.parametrize(
    ("page", "written", "wanted"),
    [
        ("docs/limits.md", "[a](../src/holdfast/components/app/README.md#b)", "[a](components/app/README.md#b)"),
        ("src/holdfast/components/app/README.md", "[a](../../../../docs/limits.md)", "[a](../../limits.md)"),
        ("docs/how-to/php.md", "[`a`](../../examples/php)", "[`a`](../examples/php.md)"),
        ("README.md", "![a](docs/pictures/cluster.svg)", "![a](pictures/cluster.svg)"),
    ],
)
def test_links_are_translated(page: str, written: str, wanted: str) -> None:
    assert translated(written, ROOT / page) == wanted


@pytest.mark.parametrize("text", ["[a](https://example.org/b)", "[a](#b)", "`a[0](b)`", "```\na[0](b)\n```"])
def test_code_and_other_links_stay(text: str) -> None:
    assert translated(text, ROOT / "README.md") == text


def structure(html: str) -> list[str]:
    return re.findall(r"<(/?(?:ul|ol|li|pre|tr|h\d|strong|em|code|blockquote))\b", html)


def article(site: Path, uri: str) -> str:
    html = (site / uri.replace("README", "index")).with_suffix(".html").read_text()
    return html[html.index("<article") : html.index("</article>")]


@pytest.mark.slow
def test_the_site_is_sound(tmp_path: Path) -> None:
    """One test, because each worker would build the site again."""
    argv = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(tmp_path)]
    built = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert built.returncode == 0, built.stderr

    home = (tmp_path / "index.html").read_text()
    assert [name for name in registry() if f'"components/{name}/index.html"' not in home] == []
    assert "gunicorn" in article(tmp_path, "examples/django.md") or not (ROOT / ".git").exists()

    loads = re.compile(r'<(?:script|link|img)\b[^>]*="(?:https?:)?//[^"]*')
    assert {found for path in tmp_path.rglob("*.html") for found in loads.findall(path.read_text())} == set()

    forge = MarkdownIt().enable("table")
    garbled = [
        uri
        for uri, path in pages().items()
        if structure(article(tmp_path, uri)) != structure(forge.render(path.read_text()))
    ]
    assert garbled == [], "put a blank line before a list; in a list, indent by four spaces and put code in fences"
