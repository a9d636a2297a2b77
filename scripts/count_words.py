"""Count the words of the pages for users, as `wc -w` does: ``python -m scripts.count_words [COMMIT...]``.

These are all pages of the site, generated ones included, except the three about Holdfast's source code. A page counts
whether or not the navigation lists it, so only a cut lowers the figure.
"""

import re
import subprocess
import sys

USER_PAGE = re.compile(
    r"(README|CHANGELOG|SECURITY|docs/.+|examples/[^/]+/[^/]+|src/holdfast/(engines|features)/.+/README)\.md"
)


def run_git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], capture_output=True, text=True, check=True).stdout


def count_words(commit: str) -> dict[str, int]:
    """Return the number of words in each page for users, by its path."""
    paths = run_git("ls-tree", "-r", "--name-only", commit).splitlines()
    return {path: len(run_git("show", f"{commit}:{path}").split()) for path in paths if USER_PAGE.fullmatch(path)}


if __name__ == "__main__":
    for commit in sys.argv[1:] or ["HEAD"]:
        counts = count_words(commit)
        print(f"{commit}: {sum(counts.values())} words in {len(counts)} pages")
