"""Settings of a watcher, for tests of its parts."""

from typing import Any

from holdfast.engines.database.watcher.service.settings import DatabaseSettings, DcsSettings, WatcherSettings

HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
DATABASE = DatabaseSettings(
    5432, "/p/", "none.service", 8008, "/patroni", "/config", "", "no such title", ": startup", "", "", ""
)


def settings_of(name: str = "a", **database: Any) -> WatcherSettings:
    """Return the settings of one of three hosts, with some fields of its database changed."""
    dcs = DcsSettings("/v3", ["a", "b", "c"], "", [])
    return WatcherSettings(name, HOSTS, 7901, True, "/o/", {}, dcs, DATABASE._replace(**database))
