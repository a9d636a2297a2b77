""".env files as people and their tools save them."""

import json
import random
import re

import pytest

from holdfast.config.env_file import MAX_VALUE_BYTES, parse_env_file, read_assignments
from holdfast.config.errors import SpecError
from tests.support.effort import tries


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
        (r"A='\\server\share'", r"\\server\share"),
        (r"export A='a\\b'", r"a\\b"),
        (r'A="a\!b"', r"a\!b"),
        (r'A="it\'s!"', "it's!"),
        ('A="it\'s \\\\!"', r"it's \!"),
        ("A='one\ntwo'", "one\ntwo"),
        ("A=$2y$10$HOME.x$", "$2y$10$HOME.x$"),
        ('A={"key": "value"}', '{"key": "value"}'),
    ],
)
@pytest.mark.parametrize(
    ("encoding", "newline"), [("utf-8", "\n"), ("utf-8", "\r"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")]
)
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
        rb"A='hunter2\\b'",
        b'A="hunter2\'s\\!"',
        rb'A="hunter2\n\!"',
        b'A="hunter2\r\\n"',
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
    assert read_assignments("A=1\nnonsense here\nB='${A}'\nC\n") == {"A": "1", "B": "${A}"}


def quote_as_heroku(value: str) -> str:
    """Imitate `heroku config --shell`."""
    if "'" in value or "\n" in value:
        return '"' + re.sub(r'["\\$`!]', r"\\\g<0>", value).replace("\n", r"\n") + '"'
    return value if re.fullmatch(r"[\w%+./~-]*", value) else "'" + value.replace("\\", r"\\") + "'"


def random_values(seed: int) -> dict[str, str]:
    chance = random.Random(seed)
    pieces = [*"\\\\'\"!$`\n\r\t #=né😀", "${A}", "$A", "word"]
    return {name: "".join(chance.choices(pieces, k=chance.randint(0, 5))) for name in "AB"}


def test_herokus_shell_form_is_read_exactly_or_refused_with_the_way_out():
    for seed in range(tries(1000)):
        values = random_values(seed)
        text = "# mine\nOWN=1\n" + "".join(f"{name}={quote_as_heroku(value)}\n" for name, value in values.items())
        try:
            outcome = parse_env_file(".env", text.encode())
        except SpecError as error:
            outcome = error.problems[0].hint
        is_plain = not re.search(r"[\\!\r]", "".join(values.values()))
        assert outcome == {"OWN": "1", **values} or (not is_plain and "heroku config --json" in outcome), text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_arrives_unchanged(encoding):
    for seed in range(tries(200)):
        text = json.dumps(random_values(seed), indent=2, ensure_ascii=bool(seed % 2))
        assert parse_env_file("heroku.json", text.encode(encoding)) == random_values(seed)


def test_a_number_in_json_keeps_its_spelling():
    assert parse_env_file("a.json", b'{"A": 1.10, "B": 8e4512}') == {"A": "1.10", "B": "8e4512"}


@pytest.mark.parametrize(
    "entry",
    [
        '"A": hunter2',
        '"A": ["hunter2"]',
        '"A": null',
        '"A": NaN',
        '"hunter2/x": ""',
        r'"A": "hunter2\u0000"',
        r'"A": "hunter2\ud800"',
    ],
)
def test_an_error_in_json_has_its_line_and_a_hint_and_no_value(entry):
    with pytest.raises(SpecError) as caught:
        parse_env_file("a.json", f'{{\n"B": "1",\n{entry}\n}}'.encode())
    (problem,) = caught.value.problems
    assert (problem.line, bool(problem.hint)) == (3, True)
    assert "hunter2" not in str(caught.value)
