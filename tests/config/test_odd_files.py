"""`check` finds no weakness only if there is none: plausible files that do harm, and sound ones that look alike.

A case is what differs from a sound file; a key that is no section of the file is a layer, and null removes it.
"""

import json
import re
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from ruamel.yaml import YAML

from holdfast.common.finding import Severity
from holdfast.config.document import Document
from holdfast.config.errors import SpecError
from holdfast.config.load import load, tree_of, weaknesses
from holdfast.config.sources.tree import Tree
from holdfast.config.validation.refusals import read_source_tree
from holdfast.core.registry import registry
from holdfast.engines.database.mariadb import parameter_risks as galera_risks
from holdfast.engines.database.mariadb import parameters as galera
from holdfast.engines.database.postgres import parameters as postgres
from holdfast.engines.database.postgres import parameters as postgres_risks
from tests.support.cli import Desk
from tests.support.project import DATA

SOUND = """{name: shop, hosts: {a: 10.77.0.11, b: 10.77.0.12, c: 10.77.0.13}, layers: {edge: {vip: 10.77.0.100},
app: {source: site, command: python3 main.py}, database: {}, cache: {}, backup: {}}}"""
KEY = ed25519.Ed25519PrivateKey.generate()
PUBLIC, SHORT = (
    each.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    for each in (KEY.public_key(), rsa.RSAPublicNumbers(65537, 2**1023 + 1).public_key())
)
FILES = {
    **dict.fromkeys(("site/main.py", "site/a.sh", "blog/wp-config.php", "plugin/wp-config.php", "empty"), ""),
    **dict.fromkeys(("site/public/index.php", "plugin/cart.php"), "<?php session_start();"),
    "blog/health.php": "<?php echo 'a plugin called session_start()';",
    "site/store/any-name": "SQLite format 3\0",
    **dict.fromkeys(("token", "keys/id_rsa", ".ssh/config"), "c2VjcmV0=\n"),
    "laptop/main.py": "",
    "laptop/.env": 'APP_ENV=dev\nAPP_DEBUG="true"\nDB_PASSWORD=hunter2\n',
    "laptop/.env.local": "APP_ENV=prod\n",
    "http.url": "http://example.org/hunter2\n",
    "https.url": "https://example.org/hunter2\n",
    "local.url": "http://me:hunter2@127.0.0.1:9000/\n",
    "named": "TOKEN=abc\n",
    "tsig": 'key "a" {\n algorithm hmac-sha256;\n secret "c2VjcmV0";\n};\n',
    "id": KEY.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode(),
    "id.pub": PUBLIC,
    "known": f"box {PUBLIC}",
}
SHORTHANDS = {
    "PHP,": "command: null, php: public,",
    "SITES": "hosts.d: {address: 10.78.0.11, site: south}, sites: {north: {}, south: {standby: true}}",
    "PG:": "database.parameters:",
    "MARIA:": "database.engine: galera, database.parameters:",
    "S3,": "bucket: backups, access_key: me,",
    "SFTP,": "server: box, user: me,",
    "SSHKEY": PUBLIC,
    "RSA1024": SHORT,
}


def table(name: str) -> list[list[str]]:
    """The cases of one section of the table: the change, and what `check` says."""
    text = (DATA / "odd_files.txt").read_text()
    lines = text.partition(f"[{name}]\n")[2].partition("\n[")[0].splitlines()
    assert lines
    return [line.split(" → ") for line in lines if line and line[0] != "#"]


def merged(old: Any, new: Any) -> Any:
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {key: merged(old.get(key), each) for key, each in (old | new).items() if each is not None}


def written(folder: Path, change: str) -> Path:
    for short, long in SHORTHANDS.items():
        change = change.replace(short, long)
    data = YAML(typ="safe").load(SOUND)
    for path, value in YAML(typ="safe").load(f"{{{change}}}").items():
        keys, nested = path.split("."), value
        for key in reversed(keys if keys[0] in Document.model_fields else ["layers", *keys]):
            nested = {key: nested}
        data = merged(data, nested)
    (folder / "cluster.yaml").write_text(json.dumps(data))
    return folder / "cluster.yaml"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("odd")
    for name, text in FILES.items():
        path = root / name if name.startswith(".") else root / "cluster" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return root / "cluster"


def warnings(file: Path) -> str:
    """The warnings that need no design, which would take ten times as long."""
    spec = load(file)
    found = list(weaknesses(file, spec))
    for name, source in spec.sources.items():
        texts = {each: path.read_text() for each, path, _ in tree_of(file, spec, source)}
        found += registry()["app"].releases.weaknesses(spec, spec.layers[name], Tree(tuple(texts), texts.__getitem__))
    return "\n".join(
        f"{each.location}: {each.message}; {each.remedy}" for each in found if each.severity == Severity.MEDIUM
    )


@pytest.mark.parametrize(("change", "said"), table("warned"))
def test_what_does_harm_is_named_and_blocks_no_command(folder: Path, change: str, said: str) -> None:
    found = warnings(written(folder, change))
    assert said in found
    assert "hunter2" not in found


def refusals(file: Path) -> str:
    """The reasons why `check` and plans fail, although the file loads."""
    spec = load(file)
    tree = read_source_tree(file, spec, "app") or Tree((), str)
    problems = registry()["app"].releases.refusals(spec, spec.layers["app"], tree) if "app" in spec.layers else ()
    return "\n".join(f"{each.message}; {each.hint}" for each in problems)


@pytest.mark.parametrize(("change", "said"), table("not deployed"))
def test_what_would_lose_data_is_not_deployed(folder: Path, change: str, said: str) -> None:
    (refusal,) = refusals(written(folder, change)).splitlines()
    assert said in refusal


@pytest.mark.slow
def test_check_fails_on_unshared_files_but_other_commands_work(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    desk = Desk(written(folder, "app.files: [uploads]").parent, monkeypatch, capsys)
    code, _, error = desk.holdfast("check")
    assert code
    assert "would be missing on the others" in " ".join(error.split())
    assert desk.holdfast("show", "design")[0] == 0


@pytest.mark.parametrize(("change", "said"), table("refused"))
def test_what_cannot_work_is_refused_once_with_a_hint_that_fits(folder: Path, change: str, said: str) -> None:
    with pytest.raises(SpecError) as caught:
        load(written(folder, change))
    (fault,) = map(str, caught.value.problems)
    assert said in fault
    assert "hunter2" not in fault


@pytest.mark.parametrize("change", [change for (change,) in table("sound")])
def test_a_sound_file_raises_no_alarm(folder: Path, change: str) -> None:
    assert warnings(written(folder, change)) == refusals(written(folder, change)) == ""


@pytest.mark.slow
@pytest.mark.parametrize(("change", "said"), table("failures"))
def test_check_and_describe_agree_on_single_points_of_failure(
    folder: Path, change: str, said: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    desk = Desk(written(folder, change).parent, monkeypatch, capsys)
    checked, described = (" ".join(desk.holdfast(*verb.split())[1].split()) for verb in ("check", "show design"))
    assert said in checked
    assert bool(re.search(r" [a-e]: single point", checked)) == ("is a single point of failure" in described)


def test_a_dangling_link_is_not_taken_for_a_typo(tmp_path: Path) -> None:
    (tmp_path / "cluster.yaml").symlink_to("gone")
    with pytest.raises(SpecError, match="broken symbolic link to gone"):
        load(tmp_path / "cluster.yaml")


@pytest.mark.parametrize(
    ("risks", "catalogue"), [(postgres_risks, partial(postgres.catalogue, 17)), (galera_risks, galera.load_catalogue)]
)
def test_every_risk_is_about_parameters_that_exist_and_can_read_their_values(risks: Any, catalogue: Any) -> None:
    for risk in risks.RISKS:
        kinds = {each.kind for name, each in catalogue().items() if re.fullmatch(risk.name_pattern, name)}
        assert kinds, risk.name_pattern
        for kind in kinds:
            risk.applies({"integer": "1", "real": "0.5"}.get(kind, "text"))
