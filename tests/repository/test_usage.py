"""The benchmarks' count of processor time."""

from benchmarks.usage import OTHER, by_unit

STATS = """\
./cpu.stat:usage_usec 1000
./system.slice/cpu.stat:usage_usec 900
./system.slice/etcd.service/cpu.stat:usage_usec 300
./system.slice/system-patroni.slice/patroni@news.service/cpu.stat:usage_usec 200
./system.slice/etcd.service/inner/cpu.stat:usage_usec 100
"""


def test_nothing_is_counted_twice_and_nothing_is_left_out() -> None:
    assert by_unit(STATS) == {"etcd": 300, "patroni@news": 200, OTHER: 500}
