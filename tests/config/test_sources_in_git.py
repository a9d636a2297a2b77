"""What git ignores, hard links and ``.git`` files bring nothing from elsewhere into a release."""

import random
from pathlib import Path

import pytest

from holdfast.config.errors import SourceError
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.state.git import read_commit
from tests.support import effort
from tests.support.cli import Desk, released
from tests.support.git import commit_all, git
from tests.support.opened_files import write_tree

CLUSTER = "name: x\nhosts: {a: 10.5.0.1}\nlayers:\n  app: {source: site, command: serve}\n"


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    for name in ("XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL"):
        monkeypatch.delenv(name, raising=False)
    write_tree(tmp_path / "project", {"cluster.yaml": CLUSTER, "site/main.py": "", "site/schema.sql": ""})
    commit_all(tmp_path / "project")
    return tmp_path / "project"


def names(folder: Path, *include: str) -> set[str]:
    return {name for name, _, _ in ProjectFolder(folder, include=include).list_files()}


@pytest.mark.parametrize(
    "lists",
    [
        {".git/info/exclude": "*.sql"},
        {"../home/.config/git/ignore": "*.sql"},
        {"../home/.gitconfig": "[core]\nexcludesFile = ~/list", "../home/list": "*.sql"},
    ],
)
def test_each_list_of_git_counts_but_not_for_tracked_files(project, lists, monkeypatch, capsys):
    write_tree(project, lists | {"site/dump.sql": "a", "site/new/old.sql": "", "site/new.py": ""})
    assert names(project / "site") == {"main.py", "schema.sql", "new.py"}
    assert ProjectFolder(project / "site", include=()).read("dump.sql") == ""
    assert "dump.sql" in names(project / "site", "/dump.sql")
    assert "is not deployed: dump.sql, new/old.sql" in Desk(project, monkeypatch, capsys).holdfast("check")[1]


def test_the_lists_of_a_submodule_and_of_a_work_tree_count(project):
    write_tree(project.parent, {"library/a.py": ""})
    commit_all(project.parent / "library")
    git(project, "worktree", "add", "../second")
    git(project, "submodule", "add", project.parent / "library", "site/library")
    write_tree(project, {".git/modules/site/library/info/exclude": "key", "site/library/key": ""})
    write_tree(project, {".git/info/exclude": "notes", "../second/site/notes": ""})
    assert names(project / "site") == {"main.py", "schema.sql", "library/a.py"}
    assert names(project.parent / "second/site") == {"main.py", "schema.sql"}


def test_a_source_that_is_itself_ignored_is_released(project):
    write_tree(project, {".git/info/exclude": "build", "build/web/index.html": ""})
    assert names(project / "build/web") == {"index.html"}


def test_a_git_file_that_leads_nowhere_is_passed_over(project):
    write_tree(project, {"site/lib/.git": "gitdir: ../gone", "site/lib/a": "", "site/lib/key": ""})
    write_tree(project, {".git/info/exclude": "key"})
    assert names(project / "site") == {"main.py", "schema.sql", "lib/a"}


def test_nothing_is_released_if_git_cannot_tell(project):
    (project / ".git/index").write_text("damaged" * 10)
    with pytest.raises(SourceError, match="may contain files that git ignores"):
        names(project / "site")


@pytest.mark.parametrize("seed", range(effort.tries(20)))
def test_a_release_has_what_git_would_add(project, seed):
    dice = random.Random(seed)
    paths = (
        "/".join((*dice.choices("abc", k=dice.randint(0, 3)), dice.choice(("x.log", "y", "z")))) for _ in range(15)
    )
    write_tree(project / "site", dict.fromkeys(paths, ""))
    patterns = ("*.log", "a/", "/site/b/*", "**/c/y", "z", "!x.log", "!c", "site/a/b", "b/")
    for name in (".git/info/exclude", "../home/.config/git/ignore"):
        write_tree(project, {name: "\n".join(dice.sample(patterns, 3))})
    released_names = names(project / "site")
    git(project, "add", "--all")
    assert released_names == set(git(project / "site", "ls-files").splitlines())


@pytest.mark.slow
def test_a_plan_says_what_the_next_release_will_lack(desk):
    released(desk, "first")
    write_tree(desk.folder, {".git/info/exclude": "mark.txt"})
    git(desk.folder, "init")
    assert "is not deployed, unless `include` names it: mark.txt" in desk.holdfast("plan")[2]


@pytest.mark.parametrize("other_name", ["../home/key", "site/.env", ".holdfast/vault.json"])
def test_a_hard_link_to_a_file_outside_the_release_is_refused(project, other_name):
    write_tree(project, {other_name: "marker", ".gitignore": ".env"})
    (project / "site/requirements.txt").hardlink_to(project / other_name)
    with pytest.raises(SourceError, match=r"hard links to files outside the release: requirements\.txt"):
        names(project / "site")
    with pytest.raises(SourceError, match="hard links"):
        ProjectFolder(project / "site", include=()).read("requirements.txt")


def test_hard_links_within_a_release_and_in_ignored_folders_are_harmless(project):
    write_tree(project, {"../store/a": "", ".gitignore": "vendor\ndist"})
    for folder in ("node_modules", "vendor", "dist"):
        (project / "site" / folder).mkdir()
        (project / "site" / folder / "a").hardlink_to(project / "../store/a")
    (project / "site/twin.py").hardlink_to(project / "site/main.py")
    assert names(project / "site", "/dist") == {"main.py", "twin.py", "schema.sql", "dist/a"}


@pytest.mark.parametrize(
    "entries",
    [
        {".git": "gitdir: ../project/.git"},
        {".git": "gitdir: ../project/.git/worktrees/second"},
        {".git": Path("../project/.git")},
        {".git/HEAD": "ref: refs/heads/second", ".git/commondir": "../../project/.git", ".git/gitdir": "../.git"},
        {f".git/{name}": Path(f"../../project/.git/{name}") for name in ("objects", "refs")}
        | {".git/HEAD": "ref: refs/heads/second"},
    ],
)
def test_the_commit_of_another_repository_is_not_believed(project, entries, monkeypatch, capsys):
    git(project, "worktree", "add", "../second")
    write_tree(folder := project.parent / "download", entries | {"cluster.yaml": CLUSTER, "site/main.py": ""})
    assert git(folder, "log", "--format=%s") == "First"
    assert read_commit(folder / "site") is None
    assert "releases name no commit" in " ".join(Desk(folder, monkeypatch, capsys).holdfast("check")[1].split())


def test_work_trees_and_submodules_have_their_commits(project):
    write_tree(project.parent, {"library/a.py": ""})
    commit_all(project.parent / "library", "Library")
    git(project, "worktree", "add", "../second")
    for folder in (project, project.parent / "second"):
        git(folder, "submodule", "add", project.parent / "library", "library")
        assert (read_commit(folder / "site").subject, read_commit(folder / "library").subject) == ("First", "Library")
        assert not read_commit(folder / "site").is_dirty
