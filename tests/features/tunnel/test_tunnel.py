"""The URL that `holdfast app tunnel` gives to programs on the operator's computer."""

from pathlib import Path

import pytest

from holdfast.features.tunnel.steps import client_variables, local_url

SECURE = "sslmode=verify-full&sslrootcert="


@pytest.mark.parametrize(
    ("there", "here"),
    [
        (f"sql://u:p%21@localhost:1/app?{SECURE}/etc/ca.crt", f"sql://u:p%21@127.0.0.1:9/app?{SECURE}/mine"),
        ("sql://u@localhost:1/app?host=other.example&sslmode=disable", "sql://u@127.0.0.1:9/app"),
        ("sql://u@other.example,x@localhost:1/app#?host=x", "sql://u%40other.example%2Cx@127.0.0.1:9/app"),
    ],
)
def test_it_leads_into_the_tunnel_and_nowhere_else(there: str, here: str) -> None:
    assert local_url(there, 9, Path("/mine")) == here


def test_a_database_client_also_gets_the_parts_of_the_url() -> None:
    url = "sql://u:p%21@127.0.0.1:9/app?x=y"
    login = {"DB_HOST": "127.0.0.1", "DB_PORT": "9", "DB_NAME": "app", "DB_USER": "u", "DB_PASSWORD": "p!"}
    assert client_variables("DATABASE_URL", url) == {"DATABASE_URL": url, **login}
    assert client_variables("CACHE_URL", url) == {"CACHE_URL": url}
