"""Generated dumps: tables of orders with three indexes each. A few tables have most of the rows."""

import random
import string
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

# A row takes about 500 bytes with its indexes.
REFERENCE_TABLES, REFERENCE_ROWS = 1000, 4_000_000
ROWS_PER_INSERT = 2000
COLUMNS = (
    "id bigint NOT NULL, customer integer, created {timestamp}, total decimal(10,2), email varchar(80), body text"
)
Row = tuple[int, int, str, str, str, str]


@dataclass(slots=True)
class Checksum:
    """Sums over all tables."""

    rows: int = 0
    customers: int = 0
    body_length: int = 0


class Orders:
    """The data of one size. ``tables``: the rows of each. ``checksum``: of the rows that were generated so far."""

    def __init__(self, scale: float) -> None:
        weights = [1 / rank**1.2 for rank in range(1, max(round(REFERENCE_TABLES * scale), 2) + 1)]
        rows_per_weight = REFERENCE_ROWS * scale / sum(weights)
        self.tables = {f"orders_{rank}": round(weight * rows_per_weight) for rank, weight in enumerate(weights)}
        self.checksum = Checksum()
        self._random = random.Random(0)
        # Words of uneven frequency, so that the text compresses as prose does.
        words = ["".join(self._random.choices(string.ascii_lowercase, k=3 + rank % 7)) for rank in range(20_000)]
        self._text = " ".join(self._random.choices(words, [1 / rank for rank in range(1, 20_001)], k=2_000_000))

    def _rows(self, first: int, last: int) -> Iterator[Row]:
        for key in range(first, last + 1):
            bits = self._random.getrandbits(48)
            customer, start = bits % 100_000, bits % (len(self._text) - 1000)
            body = self._text[start : start + 60 + bits % 541]
            self.checksum.rows += 1
            self.checksum.customers += customer
            self.checksum.body_length += len(body)
            created = f"2025-{1 + key % 12:02}-{1 + key % 28:02} 12:{bits % 60:02}:00"
            yield key, customer, created, f"{bits % 997}.50", f"{bits:x}@example.org", body

    def _write_postgres(self, file: TextIO) -> None:
        file.write("--\n-- PostgreSQL database dump\n--\n\nSET client_encoding = 'UTF8';\n")
        for table in self.tables:
            file.write(f"CREATE TABLE public.{table} ({COLUMNS.format(timestamp='timestamp')});\n")
        for table, count in self.tables.items():
            file.write(f"COPY public.{table} (id, customer, created, total, email, body) FROM stdin;\n")
            file.writelines("\t".join(map(str, row)) + "\n" for row in self._rows(1, count))
            file.write("\\.\n\n")
        for table in self.tables:
            file.write(f"ALTER TABLE ONLY public.{table} ADD CONSTRAINT {table}_pkey PRIMARY KEY (id);\n")
            for column in ("customer", "email"):
                file.write(f"CREATE INDEX {table}_{column} ON public.{table} USING btree ({column});\n")
        file.write("--\n-- PostgreSQL database dump complete\n--\n")

    def _write_mariadb(self, file: TextIO) -> None:
        file.write("-- MariaDB dump 10.19\n/*!40101 SET NAMES utf8mb4 */;\n")
        definition = f"{COLUMNS.format(timestamp='datetime')}, PRIMARY KEY (id), KEY (customer), KEY (email)"
        for table, count in self.tables.items():
            file.write(f"CREATE TABLE `{table}` ({definition}) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;\n")
            for first in range(1, count + 1, ROWS_PER_INSERT):
                rows = self._rows(first, min(first + ROWS_PER_INSERT - 1, count))
                values = ",\n".join("({},{},'{}',{},'{}','{}')".format(*row) for row in rows)
                file.write(f"INSERT INTO `{table}` VALUES\n{values};\n")
        file.write("-- Dump completed\n")

    def write_dump(self, path: Path, engine: str) -> None:
        """Write the dump as the tool of ``engine`` would: ``postgres`` or ``galera``."""
        with path.open("w") as file:
            (self._write_postgres if engine == "postgres" else self._write_mariadb)(file)

    def change_one_percent(self) -> str:
        """Return SQL that changes the newest rows of each table. The checksum follows."""
        self.checksum.customers += sum(count // 100 for count in self.tables.values())
        return "".join(
            f"UPDATE {table} SET customer = customer + 1 WHERE id > {count - count // 100};\n"
            for table, count in self.tables.items()
        )

    def checksum_query(self) -> str:
        """Return SQL that prints the fields of a `Checksum` for each table."""
        return "".join(f"SELECT count(*), sum(customer), sum(length(body)) FROM {table};\n" for table in self.tables)
