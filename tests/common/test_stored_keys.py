"""A field can be renamed without changing the JSON that other versions read and write."""

from dataclasses import dataclass
from typing import NamedTuple

import pytest

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records


@stored_keys(reason="why")
@dataclass(frozen=True, slots=True)
class Refusal:
    host: str
    reason: str = ""


@dataclass(frozen=True, slots=True)
class InheritedRefusal(Refusal):
    pass


@stored_keys(reason="why")
class TupleRefusal(NamedTuple):
    host: str
    reason: str = ""


@pytest.mark.parametrize("record_class", [Refusal, InheritedRefusal, TupleRefusal])
def test_a_renamed_field_keeps_its_key(record_class: type[Refusal]) -> None:
    assert records.dump(record_class("a", "full")) == {"host": "a", "why": "full"}
    assert records.load(record_class, {"host": "a", "why": "full", "reason": "ignored"}).reason == "full"


def test_a_second_declaration_is_refused() -> None:
    with pytest.raises(TypeError, match="declares its stored keys twice"):

        @stored_keys(reason="why")
        @stored_keys(ended_at="ended")
        class Outcome:
            pass
