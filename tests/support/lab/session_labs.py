"""A pytest plugin that keeps a lab of several test files only while its tests run.

Pytest would keep it to the end of the session, where even at rest it takes processor time from every other lab.
"""

import pytest

# Their fixtures, in the order in which their tests run. Tests with a lab of their own come before them.
SESSION_LABS = ("agency", "programs", "shared_cluster")


def _rank(item):
    return max((rank for rank, name in enumerate(SESSION_LABS, 1) if name in item.fixturenames), default=0)


class SessionLabs:
    def __init__(self):
        self.running = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items):
        yield
        items.sort(key=_rank)

    def pytest_fixture_setup(self, fixturedef, request):
        if fixturedef.argname in SESSION_LABS and fixturedef.scope == "session":
            self.running[fixturedef.argname] = fixturedef, request

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        for name in self.running.keys() - set(item.fixturenames):
            fixturedef, request = self.running.pop(name)
            fixturedef.finish(request)
