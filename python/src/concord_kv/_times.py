"""Durations and points in time, as callers give them and as the HTTP API takes them."""

import math
import time
from datetime import datetime, timedelta

Duration = float | timedelta
Time = float | datetime

_LEASE_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def lease_clock() -> float:
    """Reads a steady clock that also runs while the machine is suspended, as leases on other machines do."""
    return time.clock_gettime(_LEASE_CLOCK)


def seconds(duration: Duration) -> float:
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"a duration is seconds or a timedelta, not {type(duration).__name__}")
    if not math.isfinite(duration):
        raise ValueError("a duration must be finite")
    return duration


def encode_duration(duration: Duration) -> str:
    """Rounds up to milliseconds, so that a short duration does not become zero."""
    milliseconds = round(seconds(duration) * 1000, 6)
    return f"{math.ceil(milliseconds)}ms"


def encode_time(at: Time) -> int:
    if isinstance(at, datetime):
        if at.utcoffset() is None:
            raise ValueError("the datetime needs a time zone")
        at = at.timestamp()
    if isinstance(at, bool) or not isinstance(at, int | float):
        raise TypeError(f"a time is a datetime or seconds since 1970, not {type(at).__name__}")
    return round(seconds(at) * 1000)
