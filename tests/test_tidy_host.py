"""The house rules of the ground floor, `host/`: what it needs, and what nobody else may do."""

import sys

import house
from test_tidy import must_be_empty


def test_the_ground_floor_needs_the_standard_library_only() -> None:
    must_be_empty(
        (
            f"{each.source}:{each.line} imports {each.target}"
            for path in house.python("src/holdfast/host")
            for each in house.imports(path)
            if each.target.split(".")[0] not in sys.stdlib_module_names and house.layer(each.target) != "host"
        ),
        "it runs on servers that have nothing but Python",
    )
