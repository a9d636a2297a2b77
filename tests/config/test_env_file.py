""".env files as people and their tools save them."""

import pytest

from holdfast.config.env_file import MAX_VALUE_BYTES, parse_env_file, read_assignments
from holdfast.config.errors import SpecError


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("A=plain", "plain"),
        ("  export A = two words  # a comment", "two words"),
        ("A=", ""),
        ('A=""', ""),
        ("A= # fill this in", ""),
        ("A=#fff", "#fff"),
        ("A=a#b==", "a#b=="),
        ("A=1\nA=2", "2"),
        ('A="one\ntwo\\nthree \\"x\\" # y"', 'one\ntwo\nthree "x" # y'),
        (r"A='${BASE} $BASE \n \\ it\'s'", r"${BASE} $BASE \n \\ it's"),
        ('A="${BASE}/a $BASE/b"', "é/a é/b"),
        (r'A="\$BASE \${BASE}"', "$BASE ${BASE}"),
        (r'A="x\\$BASE \\$y \` \a\b\d"', r"x\é \$y ` \a\b\d"),
        (r"A=C:\new\\x\$BASE", r"C:\new\\x$BASE"),
        ("A=$2y$10$HOME.x$", "$2y$10$HOME.x$"),
        ('A={"key": "value"}', '{"key": "value"}'),
    ],
)
@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")])
def test_a_value_arrives_as_it_was_meant(line, value, encoding, newline):
    content = f"BASE=é\n\n# settings\n{line}\nlast=1".replace("\n", newline).encode(encoding)
    assert parse_env_file(".env", content) == {"BASE": "é", "A": value, "last": "1"}


@pytest.mark.parametrize(
    "line",
    [
        b"hunter2",
        b"A: hunter2",
        b'A="hunter2',
        b"A='hunter2'\\''s'",
        b"A=`hunter2`",
        b"hunter2/x+y==",
        b"1A=hunter2",
        b"A=${hunter2}",
        b"A=${HOME}",
        b"A=${B:-hunter2}",
        b"A=hunter2\0",
        b"A=hunter2\xe9",
        pytest.param(b"A=hunter2" + b"x" * MAX_VALUE_BYTES, id="too long"),
    ],
)
def test_an_error_has_its_line_and_a_hint_and_no_value(line):
    with pytest.raises(SpecError) as caught:
        parse_env_file(".env", b"B=1\r\n\r\n\r\n" + line + b"\r\n")
    (problem,) = caught.value.problems
    assert (problem.file, problem.line, bool(problem.hint)) == (".env", 4, True)
    assert "hunter2" not in str(caught.value)


def test_a_guess_skips_what_it_cannot_read():
    assert read_assignments("\ufeffA=1\nnonsense here\nB='${A}'\nC\n") == {"A": "1", "B": "${A}"}
