"""Forecast when a resource runs out, by fitting a line to its usage in recent weeks."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import linear_regression, pvariance

DAY_S = 86400.0
# A fit to fewer points, or over a shorter time, is meaningless.
MIN_POINTS, MIN_SPAN_S = 24, 2 * DAY_S
# Two standard errors either way give a 95 % confidence interval for the slope, if the trend continues.
STANDARD_ERRORS = 2.0
HORIZON_DAYS = 365.0


@dataclass(frozen=True, slots=True)
class Forecast:
    """The days until a resource is used up: the best estimate, and the bounds of its confidence interval."""

    days: float
    earliest_days: float
    latest_days: float


def forecast_exhaustion(points: Sequence[tuple[float, float]]) -> Forecast | None:
    """Fit a line to points (time in seconds, share in use), and forecast when that share reaches 1.

    Returns None if the data is too sparse, the growth is not significant, or the resource lasts over a year.
    The fit is by least squares; the standard error of its slope is
    sqrt(sum of squared residuals / (n - 2) / sum of squared distances in time).
    """
    if len(points) < MIN_POINTS or points[-1][0] - points[0][0] < MIN_SPAN_S:
        return None
    # Times count from the last point, so the intercept is the share that is in use now.
    times_s, shares = [time_s - points[-1][0] for time_s, _ in points], [share for _, share in points]
    slope, used_share = linear_regression(times_s, shares)
    squared_error = sum(
        (share - used_share - slope * time_s) ** 2 for time_s, share in zip(times_s, shares, strict=True)
    )
    squared_distances = len(points) * pvariance(times_s)
    slope_margin = STANDARD_ERRORS * (squared_error / (len(points) - 2) / squared_distances) ** 0.5
    free_share = 1.0 - used_share
    if slope <= slope_margin or free_share / slope > HORIZON_DAYS * DAY_S:
        return None
    return Forecast(
        days=free_share / slope / DAY_S,
        earliest_days=free_share / (slope + slope_margin) / DAY_S,
        latest_days=free_share / (slope - slope_margin) / DAY_S,
    )
