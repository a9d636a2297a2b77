"""What a person writes stays text: it is refused in its place, or it arrives as it was written."""

import json

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.fields import quote_input
from holdfast.config.parse import parse
from holdfast.config.spec import Spec
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, escape_marks, fill_values, value_mark, values_in
from holdfast.core.design.design import Design, make_design, weaknesses
from holdfast.core.design.render import render_design

HOSTS = "hosts: {a: 192.0.2.11, b: 192.0.2.12, c: 192.0.2.13}"
EDGE = "hosts: [a, b, c], vip: 192.0.2.100"
APP = "hosts: [a, b, c], source: src"
COMMAND = "command: python3 main.py"


def text(edge: str = "", app: str = COMMAND, more: str = "", hosts: str = HOSTS) -> str:
    return f"name: shop\n{hosts}\nlayers:\n  edge: {{{EDGE}, {edge}}}\n  app: {{{APP}, {app}}}\n{more}"


def read(written: str) -> Spec:
    return parse(written, "f", lambda *_: "0" * 64)


def refused(written: str) -> str:
    """The only fault of a text: its place, what is wrong, what to write."""
    with pytest.raises(SpecError) as caught:
        read(written)
    (fault,) = caught.value.problems
    return str(fault)


def content(design: Design, member: str, path: str) -> str:
    """A file as it reaches the server when every secret is the word SECRET."""
    (found,) = [part for part in design.parts[Member(member, "a")] if isinstance(part, File) and part.path == path]
    return fill_values(found.content, dict.fromkeys(values_in(found.content), "SECRET"))


@pytest.mark.parametrize(
    ("option", "hint"),
    [
        ("interface: $(touch /root/owned)", "list them with `ip link`"),
        ("interface: $(id)", "list them with `ip link`"),
        ("interface: eth0:1", "write eth0"),
        ("interface: a-name-of-sixteen", "list them with `ip link`"),
        ("server_name: a..b", ""),
        ("server_name: https://shop.example.org/", "write shop.example.org"),
        ("server_name: '*.example.org'", "wildcards are not supported here; write _ to accept any name"),
        ("server_name: bücher.example", "write xn--bcher-kva.example"),
        ("server_name: shop.example.org; return 200", "only one name is allowed; write _ to accept any name"),
        ("max_body_size: 100", "write 100m"),
        ("max_body_size: 20MB", "write 20m"),
    ],
)
def test_an_option_of_the_edge_is_refused_in_its_place(option: str, hint: str) -> None:
    said, key = refused(text(option)), option.partition(":")[0]
    assert said.startswith(f"f:4:{48 + len(key)}: {key} of layer edge must be ")
    assert said.endswith(f"; {hint}" if hint else "'")


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("+/bin/sh start.sh", "write /bin/sh …"),
        ("'!!/bin/sh start.sh'", "write /bin/sh …"),
        ("'@/bin/sh start.sh'", "write /bin/sh …"),
        ("'\"+/bin/sh\"'", "write /bin/sh"),
        ("+serve && b", "write serve …"),
        ("say 'hello", "close every quote"),
        ("+", "for example, write `command: python3 -m shop`"),
        ('"a\\nb"', "put the lines into a script: sh start.sh"),
    ],
)
def test_a_command_that_would_not_start_or_as_root_is_refused(command: str, hint: str) -> None:
    said = refused(text(app=f"command: {command}"))
    assert said.startswith("f:5:49: command of layer app ")
    assert said.endswith(f"; {hint}")


@pytest.mark.parametrize("command", ["sh -c 'exec server --port $PORT'", "pay --in $ --for 5$", "/opt/x/serve a&b"])
def test_a_command_without_signs_for_a_shell_is_fine(command: str) -> None:
    assert not weaknesses(read(text(app=f"command: {json.dumps(command)}")))


@pytest.mark.parametrize(
    ("package", "hint"),
    [("python3-", "write python3"), ("Git", "write git"), ("git=2.0", "write git"), ("-y", "lower-case letters")],
)
def test_no_package_is_ever_removed_by_its_name(package: str, hint: str) -> None:
    assert hint in refused(text(app=f"{COMMAND}, packages: [{package}]"))


def test_a_cache_has_room_for_data() -> None:
    more = "  cache: {hosts: [a, b, c], maxmemory: 1kb}\n"
    assert "must be 4mb or more: an empty server takes 1mb" in refused(text(more=more))


@pytest.mark.parametrize("port", [5432, 80, 7902, 7903, 2379, 5001])
def test_ssh_cannot_sit_on_a_port_of_the_stack(port: int) -> None:
    more = f"  database: {{hosts: [a, b, c]}}\nssh: {{port: {port}}}\n"
    assert refused(text(more=more)).startswith(f"f:7:13: port {port} is taken by ")


def test_a_port_is_free_where_nobody_listens() -> None:
    hosts = "hosts: {a: 192.0.2.11, b: 192.0.2.12, c: 192.0.2.13, d: 192.0.2.14}"
    apart = text(app=f"{COMMAND}, port: 6379", more="  cache: {hosts: [d]}\n", hosts=hosts)
    assert read(apart).layers["app"].options.model_dump()["port"] == 6379


def test_a_layer_that_lacks_another_is_told_in_its_line() -> None:
    said = refused(f"name: s\n{HOSTS}\nlayers:\n  edge: {{hosts: [a, b, c]}}\n")
    assert said == "f:4:3: layer edge needs layer app; add app under `layers`"


@pytest.mark.parametrize(
    ("layers", "what"),
    [
        ("  database: {hosts: [a, b, c]}\n", "outside clients can reach only SSH"),
        (f"  edge: {{hosts: [a, b, c], vip: }}\n  app: {{{APP}, {COMMAND}}}\n", "no floating address"),
    ],
)
def test_clients_that_would_find_no_way_in_are_thought_of(layers: str, what: str) -> None:
    findings = weaknesses(read(f"name: s\n{HOSTS}\nlayers:\n{layers}"))
    assert [finding for finding in findings if what in finding.message]


@pytest.mark.parametrize(
    ("written", "said"),
    [
        (text().replace("name: ", "name:"), "f:1:5: a space is missing after ':'; write 'key: value'"),
        (text(hosts=HOSTS.replace("b: ", "b:")), "f:2:25: a space is missing after ':'; write 'key: value'"),
        (text(hosts=HOSTS.replace("hosts", "host")), "f:2:1: unknown key 'host' in the file; did you mean 'hosts'?"),
        (
            text(hosts=HOSTS.replace("a:", "localhost:")).replace("[a,", "[localhost,"),
            "f:2:9: the name 'localhost' in hosts is reserved for the loopback address (127.0.0.1); "
            "choose another name",
        ),
        (
            text().replace("192.0.2.100", "false"),
            "f:4:33: vip of layer edge must be an IPv4 address such as 10.0.0.11; leave it out",
        ),
        (
            text(more="  cache: {hosts: [a, b, c], maxmemory: 256}\n"),
            "f:6:40: maxmemory of layer cache must be a size such as 256mb, not '256'; write 256mb",
        ),
        (
            "name = shop\n" + text().partition("\n")[2],
            "f:1:1: this line is not 'key: value'; put a colon and a space after each key",
        ),
        (
            "kind: Pod\nspec: {}\n",
            "f:1:1: this is not a cluster file; it needs `name`, `hosts` and `layers` at the top",
        ),
        (
            text().replace("layers:\n  ", "layers:\n").replace("\n  app", "\napp"),
            "f:3:1: layers has no value; indent its keys below it, for example layers: {cache: {hosts: [a, b, c]}}",
        ),
        (
            text(more="network: 10.0.0.0/24\n"),
            "f:6:10: no host is in the network 10.0.0.0/24; write 192.0.2.0/24",
        ),
        (
            text(hosts=HOSTS.replace("a: 192.0.2.11", "a: 198.51.100.1")),
            "f:2:12: address 198.51.100.1 of host a is outside the network 192.0.2.0/24; all hosts must share one "
            "network",
        ),
        (
            text().replace("192.0.2.100", "192.0.2.100, engine: 5"),
            "f:4:54: unknown engine '5' of layer edge; known: nginx",
        ),
        (text(more="  cache: {host: [a]}\n"), "f:6:11: unknown key 'host' in layer cache; did you mean 'hosts'?"),
    ],
)
def test_one_cause_is_told_once(written: str, said: str) -> None:
    assert refused(written) == said


def test_a_key_that_json_escapes_is_named_as_it_was_meant() -> None:
    with pytest.raises(SpecError, match="unknown key '🛒' in the file"):
        read(text() + '"\\ud83d\\uded2": 1\n')


# What arrives


@pytest.mark.parametrize(
    ("written", "arrives"),
    [
        ("2", "2"),
        ("010", "010"),
        ("1.10", "1.10"),
        ("12345678901234567890", "12345678901234567890"),
        ("true", "true"),
        ("False", "False"),
        ("no", "no"),
        ("mysql://u:p@@host/x@@y", "mysql://u:p@@host/x@@y"),
        ("'@@database/replicator@@'", "@@database/replicator@@"),
        ("'@@@=@@@'", "@@@=@@@"),
        ('"\\ud83d\\uded2"', "🛒"),
        ('"-----BEGIN KEY-----\\nMII\\n"', "-----BEGIN KEY-----\nMII\n"),
    ],
)
def test_a_variable_arrives_as_it_is_written(written: str, arrives: str) -> None:
    made = make_design(read(text(app=f"{COMMAND}, environment: {{IT: {written}}}")))
    assert f'\nIT="{arrives}"\n' in content(made, "app", "/etc/holdfast/app.env")
    assert f'\nIT="{arrives}"\n' in render_design(made)["a/etc/holdfast/app.env"]


def test_marks_are_never_made_of_a_text() -> None:
    hostile = "@@x@@ @ @@@@ @@=@@"
    assert (
        fill_values(f"{escape_marks(hostile)}@{value_mark('x')}@{escape_marks(hostile)}", {"x": "1"})
        == f"{hostile}@1@{hostile}"
    )
    assert values_in(escape_marks(hostile)) == frozenset()


def test_marks_in_a_setting_or_path_are_text() -> None:
    more = '  database: {hosts: [a, b, c], parameters: {application_name: "@@database/replicator@@"}}\n'
    made = make_design(read(text(app=f"{COMMAND}, health: /@@pki/ca.key@@", more=more)))
    assert '"@@database/replicator@@"' in content(made, "postgres", "/etc/patroni/dynamic.json")
    assert ' uri "/@@pki/ca.key@@" ' in content(made, "haproxy", "/etc/haproxy/haproxy.cfg")


def test_a_long_name_fits_the_certificate() -> None:
    name = ".".join(["shop-staging" * 4] * 5)
    made = make_design(read(text(f"server_name: {name}")))
    assert f"server_name {name};" in content(made, "nginx", "/etc/nginx/nginx.conf")
    assert all(len(each.common_name) <= 64 for each in made.certificates())


@pytest.mark.parametrize("scheme", ["", "https://"])
def test_a_message_never_repeats_the_password_of_a_url(scheme: str) -> None:
    assert quote_input(f"{scheme}key:se/cret@s3.example.org") == f"'{scheme}key:…@s3.example.org'"
