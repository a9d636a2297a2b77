"""The page of measured figures: a benchmark replaces its own section and touches no other."""

from benchmarks.page import replaced, table

PAGE = "# Measured\n\nWhat it is.\n\n## One\n\nold\n\n### As it is\n\n1\n\n## Two\n\n2\n"


def test_a_section_is_replaced_where_it_is() -> None:
    assert replaced(PAGE, "One", "new\n") == "# Measured\n\nWhat it is.\n\n## One\n\nnew\n\n## Two\n\n2\n"


def test_a_new_section_comes_last() -> None:
    assert replaced(PAGE, "Three", "3") == f"{PAGE}\n## Three\n\n3\n"


def test_a_table_has_a_head() -> None:
    assert table(("what", "s"), [("a", 1)]) == "| what | s |\n| --- | --- |\n| a | 1 |"
