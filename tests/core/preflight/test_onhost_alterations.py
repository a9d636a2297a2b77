"""What somebody has changed in Debian is found, and what Debian or a provider does as a rule is not."""

from pathlib import Path

from holdfast.core.preflight.machine import check_alterations
from holdfast.core.preflight.service.alterations import (
    find_damaged_files,
    find_low_limits,
    find_overrides,
    find_redirecting_variables,
    find_shadowing_files,
)
from holdfast.core.preflight.types import Alterations


def touch(root: Path, *names: str) -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()


def test_overrides_are_those_of_our_units_and_of_all_services(tmp_path: Path) -> None:
    ours = ("system/etcd.service", "system.control/nginx.service.d/50-MemoryMax.conf", "system/service.d/all.conf")
    touch(tmp_path, *ours, "system/cron.service.d/own.conf")
    (tmp_path / "system/nginx.service").symlink_to("/dev/null")
    assert list(find_overrides(("etcd.service", "nginx.service"), tmp_path)) == [
        str(tmp_path / each) for each in ours
    ]


def test_variables_are_named_without_their_values() -> None:
    given = "LANG=C\nPATH=/bin\nNO_PROXY=a\nhttps_proxy=user:secret@proxy\nexport LD_PRELOAD=x.so\n"
    assert find_redirecting_variables(given) == ("LD_PRELOAD", "https_proxy")


def test_only_low_limits_are_named() -> None:
    shown = "DefaultLimitNOFILE=524288\nDefaultLimitNOFILESoft=1024\nDefaultLimitNPROC=infinity\nDefaultTasksMax=64\n"
    assert list(find_low_limits(shown)) == ["DefaultTasksMax=64"]


def test_edited_settings_and_missing_manuals_are_no_damage() -> None:
    verified = (
        "??5?????? c /etc/nginx/nginx.conf\nmissing   c /etc/nginx/mime.types\nmissing     /usr/share/man/man8\n"
        "missing     /var/log/nginx\n??5??????   /usr/sbin/nginx\n"
    )
    assert find_damaged_files(verified) == ("/etc/nginx/mime.types", "/var/log/nginx", "/usr/sbin/nginx")


def test_only_what_has_a_namesake_in_debian_shadows(tmp_path: Path) -> None:
    shadows = ("local/bin/etcd", "local/lib/python3.13/dist-packages/yaml")
    touch(tmp_path, *shadows, "local/bin/agent", "bin/etcd", "sbin/nginx", "lib/python3/dist-packages/yaml")
    (tmp_path / "local/bin/nginx").symlink_to(tmp_path / "sbin/nginx")
    assert list(find_shadowing_files(tmp_path)) == [str(tmp_path / each) for each in shadows]


def test_an_alteration_is_a_warning_that_names_it() -> None:
    assert not list(check_alterations("b", Alterations()))
    (found,) = check_alterations("b", Alterations(damaged_files=("/var/log/nginx",)))
    assert not found.fails_preflight
    assert found.message.endswith("missing or changed: /var/log/nginx")
