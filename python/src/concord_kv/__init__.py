"""Durable keys, locks, rate limits, jobs and schedules that processes share.

`open` uses a directory, `connect` uses servers, and `from_env` either. `concord_kv.aio` has the same names for asyncio.
"""

from ._blocking import (
    Concord,
    Election,
    Guard,
    Job,
    Lock,
    Queue,
    RateLimiter,
    Transaction,
    Watch,
    connect,
    from_env,
    open,
)
from ._errors import (
    Busy,
    Compacted,
    ConditionFailed,
    Error,
    GiveUp,
    Lost,
    NotFound,
    OpenError,
    OutcomeUnknown,
    Unavailable,
    Wait,
)
from ._results import Decision, Event, JobInfo, Record, Records

__all__ = [
    "Busy",
    "Compacted",
    "Concord",
    "ConditionFailed",
    "Decision",
    "Election",
    "Error",
    "Event",
    "GiveUp",
    "Guard",
    "Job",
    "JobInfo",
    "Lock",
    "Lost",
    "NotFound",
    "OpenError",
    "OutcomeUnknown",
    "Queue",
    "RateLimiter",
    "Record",
    "Records",
    "Transaction",
    "Unavailable",
    "Wait",
    "Watch",
    "connect",
    "from_env",
    "open",
]
