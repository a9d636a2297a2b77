"""The places in which applications keep their data. `core/stores/` compares them from one apply to the next."""

from dataclasses import dataclass

from holdfast.config.spec import Host

DATABASE, CACHE, FOLDER = "database", "cache", "folder"


@dataclass(frozen=True, slots=True)
class Store:
    """One place in which an application keeps data.

    - ``kind``: `DATABASE`, `CACHE`, `FOLDER`, or ``environment.NAME`` for a variable that leads to data. Only
      stores of one kind can replace each other.
    - ``place``: a path, or the name of a database. The core appends the data folder of a database's or cache's
      ``server``.
    - ``code``, ``routes``: the application's source and addresses, by which it is recognized under another name.
    - ``server``: the component that holds the data, if it is not the application itself.
    - ``own_path``: the folder on each of the application's hosts whose files are in the store, or are moved into it.
    - ``hosts``: the hosts that have the data. The core fills them in.
    - ``is_split``: whether several hosts have had different data in a local folder.
    - ``is_used``: whether the last finished apply had the store.
    - ``is_given_up``: whether an unfinished apply leaves the store behind with the operator's consent.
    """

    application: str
    kind: str
    place: str
    code: str = ""
    routes: tuple[str, ...] = ()
    server: str = ""
    own_path: str = ""
    hosts: tuple[Host, ...] = ()
    is_split: bool = False
    is_used: bool = True
    is_given_up: bool = False

    @property
    def is_local(self) -> bool:
        """Whether the store is a folder that each host has for itself."""
        return bool(self.own_path) and self.own_path == self.place

    @property
    def label(self) -> str:
        """The store's name in messages and in the option ``start_empty``. It changes whenever the store does."""
        return f"{self.place}@{'+'.join(host.name for host in self.hosts)}" if self.is_local else self.place
