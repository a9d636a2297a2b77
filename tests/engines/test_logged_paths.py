"""Which part of a URL the web servers log."""

import re

import pytest

from holdfast.core.contract.hooks.logs import SENSITIVE_PATH


@pytest.mark.parametrize(
    ("path", "logged"),
    [
        ("/a/Mg/c8x1ab-5f3d9c0a1b2c3d4e5f60718293a4b5c6/", "/a/Mg/"),
        ("/a/123e4567-e89b-12d3-a456-426614174000", "/a/"),
        ("/a/eyJhbGciOiJIUzI1NiJ9.eyJhIjoxfQ.SflKxwRJSMeKKF2QT4", "/a/"),
        ("/a/Zk3-xQp_9aB-cD7eF-gH1/edit?b=c", "/a/"),
        ("/a/5f3d9c0a1b2c3d4e5f60/5f3d9c0a1b2c3d4e5f61/bill.pdf", "/a/"),
        ("/user/reset-password/493817", "/user/"),
        ("/shop/blue-shirt-2027-summer-edition/", None),
        ("/assets/app-5f3d9c0a1b2c3d4e5f60.js?v=5f3d9c0a1b2c3d4e5f60", None),
        ("/my-account/lost-password/", None),
    ],
)
def test_a_path_is_cut_off_before_its_first_token(path: str, logged: str | None) -> None:
    match = re.match(SENSITIVE_PATH, path)
    assert (match[1] if match else None) == logged
