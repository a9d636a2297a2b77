"""How the benchmark of overload judges what its visitors saw."""

import math

from benchmarks.overload import results
from benchmarks.overload.client import LEFT, Answer, Request
from benchmarks.overload.lab import describe_moves
from benchmarks.overload.report import Results, format_section
from benchmarks.overload.results import Figure, Result


def answer(due_s=0.0, took_s=0.2, status=200, lag_s=0.0):
    return Answer(Request("/"), status, due_s, took_s, lag_s)


def test_late_answers_refusals_and_redirects_of_a_page_do_not_count():
    answers = [answer(), answer(took_s=3.1), answer(status=503), answer(status=302), answer(status=LEFT)]
    assert results.count_timely(answers) == 1


def test_a_buyer_who_is_turned_away_quickly_is_not_quick():
    assert results.added_s([answer()] * 19 + [answer(status=503)], [answer()]) == 0
    assert results.added_s([answer()] * 18 + [answer(status=503)] * 2, [answer()]) == math.inf


def test_a_site_has_recovered_after_its_last_abnormal_answer():
    answers = [answer(99, status=503), answer(101, status=503), answer(102), answer(104, took_s=1.5), answer(105)]
    assert results.recovery_s(answers, [answer()], 100, 110) == 4
    assert results.recovery_s([*answers, answer(109, status=LEFT)], [answer()], 100, 110) == math.inf


def test_a_near_miss_does_not_look_like_its_target():
    assert results.judge_share("buyers", 0.9949, 0.995).describe() == "buyers 99.4 % (at least 99.5 %: MISSED)"


def test_no_loss_among_no_orders_proves_nothing():
    assert not results.judge_none("orders lost", 0, 0).is_met


def test_a_generator_that_falls_behind_is_reported():
    assert results.judge_generator([answer()] * 10) == ()
    assert not results.judge_generator([answer(lag_s=1.0)] * 10)[0].is_met


def test_moves_are_read_from_the_journals():
    journal = """\
Server here_node/first is DOWN, reason: Layer7 timeout
Server web_django/django.a is going DOWN for maintenance.
Server web_node/node.b is going DOWN for maintenance.
Server patient_sql_leader/a is DOWN, reason: Layer7 wrong status
Server sql_leader-maria/c is DOWN, reason: Layer7 timeout
(vip) Entering MASTER STATE
"""
    assert describe_moves(journal, "node") == ["instance b", "leader c", "the address"]


def test_the_runs_in_a_kept_lab_add_up(tmp_path):
    Results(tmp_path).add(Result("a peak", "node", "current", (Figure("served", "1 %"),)))
    Results(tmp_path).add(Result("a peak", "node", "2.0", (Figure("served", "2 %", "more", is_met=False),)))
    Results(tmp_path).add(Result("a peak", "node", "current", (Figure("served", "3 %"),)))
    assert format_section(Results(tmp_path).all).endswith("| a peak | node | served 3 % | **served 2 %** | – |")
