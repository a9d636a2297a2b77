"""The line that counts all parts of `make test`."""

from scripts.results import failures, results_of, total

PURE = """<?xml version="1.0" encoding="utf-8"?><testsuites><testsuite name="pytest" time="61.5">
<testcase classname="tests.test_load" name="test_a" time="0.003" />
<testcase classname="tests.test_load" name="test_b[x]" time="0.2"><failure message="assert 1 == 2&#10;more"></failure>
</testcase></testsuite></testsuites>"""
LAB = """<?xml version="1.0" encoding="utf-8"?><testsuites><testsuite name="pytest" time="1200.0">
<testcase classname="tests.lab.test_fencing" name="test_a_leader_loses_nothing" time="74.6" />
<testcase classname="tests.lab.test_fencing" name="test_late" time="3"><skipped type="pytest.skip" message="a | b" />
</testcase></testsuite></testsuites>"""
NONE = '<testsuites><testsuite name="pytest" time="0.5" /></testsuites>'


def test_one_line_counts_all_parts() -> None:
    assert total([PURE, LAB], 1261.5).strip("= ") == "1 failed, 2 passed, 1 skipped in 1261.50s (00:21:01)"
    assert total([NONE], 0.5).strip("= ") == "no tests ran in 0.50s (00:00:00)"


def test_a_failure_is_told_by_its_first_line() -> None:
    assert [(each.outcome, each.why) for each in results_of(PURE)] == [("passed", ""), ("failed", "assert 1 == 2")]
    assert failures([PURE, LAB]) == ["FAILED test_load::test_b[x] - assert 1 == 2"]
