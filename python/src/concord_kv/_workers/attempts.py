"""The boundary of an attempt: what its result means, what is logged, and that nothing of it stays."""

import contextlib
import dis
import inspect
import logging
import sys
import traceback
from types import FrameType, TracebackType

from .._errors import GiveUp, Lost, Snooze
from .._log import log
from .._operations import ends
from .._operations.awaits import NeverAwaited
from .._operations.claims import Claim
from .._operations.ends import End

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def conclude(claim: Claim, error: BaseException | None, attempts: int) -> End | None:
    """Logs the end of an attempt whose function has ended. Returns what is still to report."""
    if claim.time_left() <= 0:
        return overrun(claim, attempts, error)
    if not claim.take_end():
        if error is not None:
            log.warning("%s has raised an exception after its end", claim, exc_info=error)
        return None
    if error is None:
        return ends.SUCCESS
    if isinstance(error, Snooze) and hasattr(error, "after"):
        return ends.snooze(error.after)
    if isinstance(error, GiveUp | NeverAwaited):
        _log_failure(claim, "has given up", True, error)
        return ends.death(_text(error))
    # The report of the end logs that a job was cancelled.
    if not (isinstance(error, Lost) and claim.is_lost):
        _log_failure(claim, "has failed", claim.attempt >= attempts, error)
    return ends.failure("".join(traceback.format_exception_only(error)))


def overrun(claim: Claim, attempts: int, error: BaseException | None = None) -> End | None:
    """Logs that an attempt has reached its time limit. Returns what is still to report."""
    if not claim.take_end():
        log.warning("%s is complete, but its function has exceeded the time limit", claim, exc_info=error)
        return None
    # `is_lost` does not count here, because the store has its own timer.
    is_dead = claim.attempt >= attempts and not claim.is_cancelled
    message = "%s has exceeded its time limit of %g s" + (", so the job is dead" if is_dead else "")
    log.log(logging.ERROR if is_dead else logging.WARNING, message, claim, claim.time_limit, exc_info=error)
    return ends.OVERRUN


def _log_failure(claim: Claim, what: str, is_last: bool, error: BaseException) -> None:
    if is_last and not claim.is_lost and not claim.lease.scope.is_over():
        log.error(f"%s {what}, so the job is dead", claim, exc_info=error)
    else:
        log.warning(f"%s {what}", claim, exc_info=error)


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return type(error).__name__


def free_variables(error: BaseException | None) -> None:
    """Frees the files, locks and memory that the tracebacks of an exception hold, whoever keeps that exception."""
    pending, seen = [error], set()
    while pending:
        error = pending.pop()
        if error is None or id(error) in seen:
            continue
        seen.add(id(error))
        _clear_frames(error.__traceback__)
        error.__traceback__ = None
        pending += [error.__cause__, error.__context__]
        # Python 3.10 has no class for groups of exceptions.
        if isinstance(group := getattr(error, "exceptions", None), tuple):
            pending += [member for member in group if isinstance(member, BaseException)]


def _clear_frames(entry: TracebackType | None) -> None:
    while entry:
        if not _may_be_suspended(entry.tb_frame):
            # A frame that is still running refuses.
            with contextlib.suppress(RuntimeError):
                entry.tb_frame.clear()
                # Before Python 3.13, an error tracker leaves a copy of the variables. This renews it.
                _ = entry.tb_frame.f_locals
        entry = entry.tb_next


def _may_be_suspended(frame: FrameType) -> bool:
    """An exception that came through a future can have a frame of another task. Clearing it would close that task."""
    if sys.version_info >= (3, 13) or not frame.f_code.co_flags & _RESUMABLE:
        # From that version on, a suspended frame refuses too.
        return False
    current, *following = (dis.opname[code] for code in frame.f_code.co_code[frame.f_lasti : frame.f_lasti + 4 : 2])
    return current == "YIELD_VALUE" or following == ["YIELD_FROM"]
