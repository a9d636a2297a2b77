"""Parse and format numbers, sizes and durations as people write them.

Each parser consumes the whole text or raises FieldError. If the text is ambiguous, the error shows how to write
each of its possible meanings.
"""

import math
import re
import unicodedata
from functools import lru_cache

from holdfast.config.fields import FieldError, quote_input

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86400.0
YEAR_S = 365 * DAY_S
MONTH_S = YEAR_S / 12

_DIGITS = r"[0-9](?:[0-9.,_' ]{0,20}[0-9])?(?:e[0-9])?"
_MULTIPLIERS = {"hundred": 100, "k": 1e3, "thousand": 1e3, "m": 1e6, "mio": 1e6, "million": 1e6, "billion": 1e9}
NUMBER = rf"{_DIGITS}(?: ?(?:{'|'.join(_MULTIPLIERS)})\b)?"
_TIME_UNITS_S = {
    "ms|milliseconds?": 0.001,
    "s|secs?|seconds?": 1.0,
    "m|mins?|minutes?": MINUTE_S,
    "h|hrs?|hours?|hourly": HOUR_S,
    "d|(work(ing)? ?|business |school |week)?days?|daily": DAY_S,
    "w|weeks?|weekly": 7 * DAY_S,
    "mo|months?|monthly": MONTH_S,
    "quarters?": 3 * MONTH_S,
    "y|yrs?|years?|yearly|annually": YEAR_S,
}
_SIZE_UNITS_GB = {"k": 1e-6, "m": 1e-3, "g": 1.0, "t": 1e3, "p": 1e6}
_FACTOR_PHRASES = {
    "no( growth| peaks?)?|none|flat|stable|(the )?same": 1.0,
    "not much|(a )?little|slow(ly)?|hardly": 1.1,
}
_FACTOR_PHRASES |= {"twice|doubl(es?|ing)": 2.0, "tripl(es?|ing)": 3.0, "tenfold": 10.0}
_NUMBER_WORDS = {
    word: value
    for value, word in enumerate(("one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"), 1)
}
# Phrases that stand for a number, and the number that replaces each.
_NUMBER_PHRASES = {
    "half an?": 0.5,
    "(?:a )?few|several": 3,
    "a couple of": 2,
    "a dozen": 12,
    "a(?= million| thousand)": 1,
}
# Words around a quantity that do not change its value, such as "about" and "or so".
_HEDGE = (
    r"^(?:(?:about|around|roughly|approx\.?|ca\.?|maybe|just|only|at most|up to|under|less than|we (?:have|run|use)"
    r"|(?:not?|never) more than|max\.?) |[~<] ?)+| (?:at most|or so|on average|is fine|is ok)$"
)
NEGATION = r"\b(?:no|not|never|without|except|cannot|instead|formerly|away|\w+n't)\b"


@lru_cache(maxsize=1024)
def normalize_answer(text: str) -> str:
    """Return ``text`` in lower case, with numbers as digits, and without hedges such as "about"."""
    text = re.sub(_HEDGE, "", " ".join(text.lower().replace("’", "'").split())).rstrip(".!")
    for pattern, value in (_NUMBER_PHRASES | _NUMBER_WORDS).items():
        text = re.sub(rf"\b(?:{pattern})(?= |$)", str(value), text)
    return text


def slugify(text: str) -> str:
    """Convert ``text`` to a valid cluster or layer name; "" if it has no Latin letter."""
    letters = unicodedata.normalize("NFKD", text.casefold()).encode("ascii", "ignore").decode()
    slug = re.sub("[^a-z0-9]+", "-", letters.replace(".", ""))
    # A name must begin with a letter, and has at most 31 characters.
    return slug.lstrip("-0123456789")[:31].rstrip("-")


def unclear_error(text: str) -> FieldError:
    """Return the error for a text that is not understood."""
    return FieldError(f"{quote_input(text)} is not clear")


def parse_number(text: str, is_count: bool = False) -> float:
    """Parse a number in English notation (1,234.5) or continental European notation (1.234,5).

    A number such as 1.500 is rejected as ambiguous. With ``is_count`` it is read as 1500, because counts are whole.
    """
    match = re.fullmatch(rf"({_DIGITS}) ?({'|'.join(_MULTIPLIERS)})?", text)
    if not match:
        raise unclear_error(text)
    digits, multiplier = match[1], _MULTIPLIERS.get(match[2], 1)
    if re.fullmatch(r"[1-9][0-9]{0,2}[.,][0-9]{3}", digits) and not (is_count and multiplier == 1):
        decimal = float(digits.replace(",", "."))
        raise FieldError(f"{digits} can be read in two ways", f"write {decimal * 1000:.0f} or {round(decimal, 2):g}")
    # Remove the thousands separators (group 2). The decimal part (group 3) must use a different separator.
    if grouped_match := re.fullmatch(r"([1-9][0-9]{0,2}([.,_' ])[0-9]{3}(?:\2[0-9]{3})*)((?!\2)[.,][0-9]+)?", digits):
        digits = grouped_match[1].replace(grouped_match[2], "") + (grouped_match[3] or "")
    if not re.fullmatch(r"[0-9]+([.,][0-9]+)?(e[0-9])?", digits):
        raise unclear_error(text)
    return float(digits.replace(",", ".")) * multiplier


def parse_duration_s(text: str) -> float:
    """Parse a duration, such as 90s, 1 hour, 1h30m or half a day."""
    part_pattern = rf"({_DIGITS}) ?(?:working )?([a-z]+)(?: and | )?"
    normalized = re.sub("^(an?|next) ", "1 ", text)
    if re.fullmatch("0|zero|none|never", normalized):
        return 0.0
    if re.fullmatch(_DIGITS, normalized):
        raise FieldError(
            f"{normalized} needs a unit", f"write {normalized} seconds, {normalized} minutes or {normalized} hours"
        )
    parts = re.findall(part_pattern, normalized)
    if not parts or re.sub(part_pattern, "", normalized) or not all(_unit_s(unit) for _, unit in parts):
        raise unclear_error(text)
    return sum(parse_number(digits) * _unit_s(unit) for digits, unit in parts)


def parse_size_gb(text: str) -> float:
    """Parse an amount of data, such as 500 MB or 1,5 TB."""
    if re.fullmatch("0|no( uploads| files)?|none|nothing", text):
        return 0.0
    if re.fullmatch(_DIGITS, text):
        raise FieldError(f"{text} needs a unit", f"write {text} MB, {text} GB or {text} TB")
    match = re.fullmatch(rf"({_DIGITS}) ?([kmgtp])(i?b|[a-z]{{3}}bytes?|igs?|(?<=[gt]))", text)
    if not match:
        raise unclear_error(text)
    digits, unit_prefix, unit_suffix = match.groups()
    # A KiB is 1.024 kB, a MiB is 1.024² MB, and so on.
    exponent = list(_SIZE_UNITS_GB).index(unit_prefix) + 1
    binary_factor = 1.024**exponent if unit_suffix == "ib" else 1.0
    return parse_number(digits) * _SIZE_UNITS_GB[unit_prefix] * binary_factor


def split_period(text: str) -> tuple[str, float]:
    """Split "40 orders a month" into "40 orders" and the period in seconds, which is 0 if the text names none."""
    separator = r" ?/ ?| (?:(?:in|within|over)(?: an?| the first)?|on a|an?|per|each|every) | (?=\w+ly$)"
    match = re.fullmatch(rf"(.+?)(?:{separator})({_DIGITS})? ?([a-z]+(?: day)?)", text)
    if not match:
        return text, 0.0
    quantity_text, unit_count, unit = match.groups()
    # "/m" is not accepted as a period, because it may mean a minute or a month.
    period_s = 0.0 if unit == "m" else parse_number(unit_count or "1") * _unit_s(unit)
    return (quantity_text, period_s) if period_s else (text, 0.0)


def parse_factor(text: str) -> float:
    """Parse a factor, such as 3, x10, twice or 20 % more."""
    # Remove endings such as "as much as usual".
    text = re.sub("(?: as (?:many|much)|(?<=times) more)?(?: (?:as|than) (?:usual|normal|now)| all year)?$", "", text)
    for pattern, value in _FACTOR_PHRASES.items():
        if re.fullmatch(pattern, text):
            return value
    if match := re.fullmatch(rf"(\+)?({_DIGITS}) ?(?:%|percent)( more)?", text):
        plus_sign, digits, more_word = match.groups()
        share = parse_number(digits) / 100
        # "300 %" may mean three times as much, or 300 % more.
        if share > 1 and not (plus_sign or more_word):
            raise FieldError(f"{text} can be read in two ways", f"write {share:g} times or {text} more")
        return 1 + share
    if match := re.fullmatch(rf"[x×]? ?({_DIGITS}) ?(?:[x×]|times)?", text):
        return parse_number(match[1])
    raise unclear_error(text)


def format_rough_duration(length_s: float) -> str:
    """Format a duration as a round number with a suitable unit."""
    for unit_s, name in ((YEAR_S, "year"), (DAY_S, "day"), (HOUR_S, "hour"), (MINUTE_S, "minute")):
        if length_s >= 2 * unit_s or length_s == unit_s:
            count = round(length_s / unit_s, 1 if length_s < 10 * unit_s else 0)
            return f"1 {name}" if count == 1 else f"{count:g} {name}s"
    return f"{length_s:.3g} s"


def format_months(length_s: float) -> str:
    """Format a duration in whole months."""
    count = round(length_s / MONTH_S)
    return "1 month" if count == 1 else f"{count} months"


def format_estimate(value: float) -> str:
    """Format an estimate with two significant figures."""
    decimal_places = 1 - math.floor(math.log10(value)) if value > 0 else 0
    return f"{round(value, decimal_places):,.15g}"


def _unit_s(word: str) -> float:
    return next((length_s for pattern, length_s in _TIME_UNITS_S.items() if re.fullmatch(pattern, word)), 0.0)
