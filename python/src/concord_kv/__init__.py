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
    Snooze,
    Unavailable,
    Wait,
)
from ._names import escape_name
from ._results import Decision, Enqueued, Event, JobInfo, QueueStatus, Record, Records, ScheduleInfo

__all__ = [
    "Busy",
    "Compacted",
    "Concord",
    "ConditionFailed",
    "Decision",
    "Election",
    "Enqueued",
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
    "QueueStatus",
    "RateLimiter",
    "Record",
    "Records",
    "ScheduleInfo",
    "Transaction",
    "Unavailable",
    "Snooze",
    "Wait",
    "Watch",
    "connect",
    "escape_name",
    "from_env",
    "open",
]
