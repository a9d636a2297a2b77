"""Choose the pages to replay, and compare what two releases answer. `service/replay.py` sends the requests."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from posixpath import dirname

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import Harm, Request, generalize_path, is_asset
from holdfast.core.contract.hooks.visits import may_visit
from holdfast.core.status.addresses import address_of, is_one_private_address
from holdfast.core.status.comparison import MIN_COUNT, NOT_FOUND, Regression, is_mass_loss, slowdown_limit_s
from holdfast.features.release.service.replay import NO_ANSWER, REQUEST_TIMEOUT_S, Answer

# The answers of one release, by page.
Answers = Mapping[str, Answer]

MAX_PAGES, MAX_ASSETS = 30, 6
# The log has "***" in place of a token, and "..." in place of a long path's end.
_COMPLETE_PAGE = re.compile(r"[\w.-]+/(?!.*(\*\*\*|\.\.\.$|;))[!-~]*", re.ASCII)
_LOST_STATUSES = (401, 403, NOT_FOUND)


def choose_pages(requests: Sequence[Request], home: str) -> list[str]:
    """Return the home page, and a varied sample of what anonymous visitors got, the most popular pages first.

    A page that only one address got is left out. It may be an attack, which the new release refuses or fails on.
    """
    visits = group_by_key((_page_of(request), request) for request in requests if _is_replayable(request))
    quorum = _count_needed_addresses(requests)
    address_counts = {page: len(set(map(address_of, visits[page]))) for page in visits}
    by_popularity = sorted(
        (page for page in visits if address_counts[page] >= quorum),
        key=lambda page: (-address_counts[page], -len(visits[page]), page),
    )
    # Each kind of page gets a turn before any gets a second one. Pages in one folder are mostly of one kind.
    turns: Counter[str] = Counter()
    turn_of = {}
    for page in by_popularity:
        path = generalize_path(_path_of(page)).rstrip("/")
        kind = dirname(path).rstrip("/") or path
        turn_of[page] = turns[kind]
        turns[kind] += 1
    ordered = sorted(by_popularity, key=turn_of.__getitem__)
    pages = [page for page in dict.fromkeys((home, *ordered)) if not is_asset(page)]
    return pages[:MAX_PAGES] + [page for page in ordered if is_asset(page)][:MAX_ASSETS]


def _count_needed_addresses(requests: Sequence[Request]) -> int:
    """Return how many addresses must agree before the log is believed about a page."""
    return 1 if is_one_private_address(requests) else 2


def _is_replayable(request: Request) -> bool:
    is_page = request.status in (200, 301, 302, 304, 307, 308) and request.duration_s < REQUEST_TIMEOUT_S
    is_harmless = request.is_anonymous and may_visit(_page_of(request))
    return (
        is_page and is_harmless and request.path.startswith("/") and bool(_COMPLETE_PAGE.fullmatch(_page_of(request)))
    )


def answers_in_log(requests: Sequence[Request], pages: Sequence[str]) -> Answers:
    """Return the last answers that visitors got. They stand in for a release that no server runs any more."""
    logged = {(_page_of(each), address_of(each)): each for each in requests if each.is_anonymous and each.server}
    last_statuses = {_page_of(each): each.status for each in requests if each.is_anonymous and each.server}
    durations_s = _find_best_durations(logged.values(), _count_needed_addresses(requests))
    return {
        page: Answer(200, durations_s[page]) for page in pages if page in durations_s and last_statuses[page] == 200
    }


def complete_from_log(answers: Answers, requests: Sequence[Request], pages: Sequence[str], host: str) -> Answers:
    """Add the pages for which a slow site left no time, and replace durations that a busy moment has inflated."""
    own_requests = (request for request in requests if request.is_anonymous and request.server == host)
    durations_s = _find_best_durations(own_requests, _count_needed_addresses(requests))
    return {
        page: replace(answer, duration_s=min(answer.duration_s, durations_s.get(page, answer.duration_s)))
        for page, answer in {**answers_in_log(requests, pages), **answers}.items()
    }


def _find_best_durations(requests: Iterable[Request], quorum: int) -> dict[str, float]:
    """Return, by page, the shortest time within which ``quorum`` addresses got it."""
    addresses: dict[str, set[str]] = {}
    durations_s: dict[str, float] = {}
    for request in sorted((each for each in requests if each.status == 200), key=lambda each: each.duration_s):
        page = _page_of(request)
        addresses.setdefault(page, set()).add(address_of(request))
        if len(addresses[page]) >= quorum:
            durations_s.setdefault(page, request.duration_s)
    return durations_s


def find_worse_pages(new: Answers, old: Answers, home: str) -> dict[str, Regression]:
    """Return the pages that seem worse in the ``new`` answers. One answer proves nothing; see `is_still_worse`."""
    found = dict(_find_vanished(new, old, home))
    for page in filter(new.__contains__, old):
        if old[page].is_served and (harm := _find_harm(new[page], old[page])):
            found[page] = _describe(page, harm, new[page], old[page])
    # Errors come first, because they are confirmed sooner.
    return dict(sorted(found.items(), key=lambda item: item[1].harm is Harm.SLOW))


def _find_harm(new: Answer, old: Answer) -> Harm | None:
    # A request without any input cannot have become a bad one. Some applications report failed queries that way.
    if new.has_failed or new.status == 400:
        return Harm.FAILS
    if new.is_loop:
        return Harm.LOOPS
    return Harm.SLOW if new.is_served and new.duration_s > slowdown_limit_s(old.duration_s) else None


def _find_vanished(new: Answers, old: Answers, home: str) -> Iterator[tuple[str, Regression]]:
    """Yield the pages that cannot have been removed on purpose. One page can, even if a link to it was forgotten."""
    referrers, served_pages = _find_referrers(new), _list_served_pages(new, old)
    lost_pages = [page for page in served_pages if new[page].status in _LOST_STATUSES]
    lost_count, total = (
        len({generalize_path(_path_of(page)) for page in each}) for each in (lost_pages, served_pages)
    )
    missing_pages = [page for page in lost_pages if new[page].status == NOT_FOUND]
    linked_pages = [page for page in missing_pages if page in referrers]
    is_section_missing = len(linked_pages) > 1 or len(missing_pages) >= MIN_COUNT
    new_assets, added_assets = _collect_assets(new), set(_find_added_assets(new, old))
    for page, answer in new.items():
        was_served = old[page].is_served if page in old else page in added_assets
        if not was_served or not (answer.status in _LOST_STATUSES or answer.has_failed):
            continue
        if page in new_assets or (is_asset(page) and page in referrers and answer.status == NOT_FOUND):
            reason = f"{_path_of(referrers[page])} needs it, and does not get it"
        elif page == home and answer.status == NOT_FOUND:
            reason = "it answers 404, and is the home page"
        elif page in linked_pages and is_section_missing:
            reason = f"it is one of {len(missing_pages)} missing pages, and {_path_of(referrers[page])} links to it"
        elif page in lost_pages and is_mass_loss(lost_count, total):
            reason = f"it answers {answer.status}, like {lost_count} of {total} paths"
        else:
            continue
        yield page, Regression(_route_of(page), Harm.VANISHED, reason)


def _find_added_assets(new: Answers, old: Answers) -> Iterator[str]:
    """Yield the assets that known pages have gained, as by a new name, from folders whose files used to be found."""
    old_assets = _collect_assets(old)
    by_folder = group_by_key((_top_folder(asset), old[asset].is_served) for asset in old_assets if asset in old)
    # Any other page may have lacked an asset all along: one from the log, or the new target of a redirect.
    pages = (page for page in new if page in old and old[page].assets and old[page].target == new[page].target)
    for asset in {asset for page in pages for asset in new[page].assets} - old_assets:
        if all(by_folder.get(_top_folder(asset), [False])):
            yield asset


def _collect_assets(answers: Answers) -> set[str]:
    return {asset for answer in answers.values() for asset in answer.assets}


def describe_removed_pages(new: Answers, old: Answers) -> str:
    """Name the pages that only the old release has, and the links to them that are left; "" if there are none."""
    referrers = _find_referrers(new)
    phrases = [
        _path_of(page) + (f" (but {_path_of(referrers[page])} still links to it)" if page in referrers else "")
        for page in _list_served_pages(new, old)
        if new[page].status in (NOT_FOUND, 410)
    ]
    return f"warning: no longer there: {', '.join(phrases)}" if phrases else ""


def _find_referrers(answers: Answers) -> dict[str, str]:
    return {target: page for page, answer in answers.items() for target in (*answer.links, *answer.assets)}


def _list_served_pages(new: Answers, old: Answers) -> list[str]:
    """Return the old release's pages that both were asked for. A redirect is only another name of a page."""
    pages = (page for page in old if page in new and not is_asset(page))
    return [page for page in pages if old[page].is_served and not old[page].target]


def is_still_worse(harm: Harm, new: Answer, old: Answer | None, first: Answer | None) -> bool:
    """Return whether another pair of answers shows the same harm.

    ``old`` is what the other release answers now, and ``first`` what it answered at first. Either may be unknown.
    """
    if harm is Harm.VANISHED:
        # Only the new release may know the name of an asset.
        return not new.is_served and (not first or not old or old.is_served)
    references = [answer for answer in (old, first) if answer]
    return all(reference.is_served and _find_harm(new, reference) is harm for reference in references)


def _describe(page: str, harm: Harm, new: Answer, old: Answer) -> Regression:
    evidence = f"it answers {new.status}, against {old.status}"
    if harm is Harm.SLOW:
        evidence = f"{new.duration_s * 1000:.0f} ms, against {old.duration_s * 1000:.0f} ms"
    elif new.status == NO_ANSWER:
        evidence = f"it does not answer, against {old.status}"
    return Regression(_route_of(page), harm, evidence)


def _page_of(request: Request) -> str:
    return request.domain + request.path


def _path_of(page: str) -> str:
    # An asset's query may be a signature, and findings go to the history and the alert receivers.
    return "/" + page.partition("/")[2].partition("?")[0]


def _route_of(page: str) -> str:
    return f"GET {_path_of(page)}"


def _top_folder(page: str) -> str:
    return dirname(_path_of(page)).split("/")[1]
