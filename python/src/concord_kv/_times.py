"""Durations and points in time, as callers give them and as the HTTP API takes them."""

import math
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial

Duration = float | timedelta
Time = float | datetime

# The longest TTL of the store, and the longest time limit of a job.
LONGEST_SECONDS = 100 * 365 * 86400

# The clock for all timeouts and leases. It also runs while the machine is suspended, as leases on other machines do.
# Unlike `time.monotonic`, libraries that freeze the time of a test leave it alone.
steady_clock: Callable[[], float] = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def seconds(duration: Duration) -> float:
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"a duration is seconds or a timedelta, not {type(duration).__name__}")
    # The second test is for a number that is too large as milliseconds.
    if not math.isfinite(duration) or not math.isfinite(duration * 1000.0):
        raise ValueError("a duration must be finite")
    return duration


def encode_duration(duration: Duration) -> str:
    """Rounds up to milliseconds, so that a short duration does not become zero."""
    milliseconds = round(seconds(duration) * 1000, 6)
    return f"{math.ceil(milliseconds)}ms"


def encode_delay(delay: Duration) -> str:
    """A negative delay, as from `deadline - now`, has already passed."""
    return encode_duration(max(seconds(delay), 0))


def encode_time(at: Time) -> int:
    if isinstance(at, datetime):
        if at.utcoffset() is None:
            raise ValueError("the datetime needs a time zone")
        at = at.timestamp()
    if isinstance(at, bool) or not isinstance(at, int | float):
        raise TypeError(f"a time is a datetime or seconds since 1970, not {type(at).__name__}")
    return round(seconds(at) * 1000)
