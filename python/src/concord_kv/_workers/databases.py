"""Treats Django's database connections around an attempt as Django does around a request.

It never imports Django for an application that has not done so.
"""

import contextlib
import sys
from collections.abc import AsyncIterator, Iterator

from .._log import log


def _is_used() -> bool:
    if "django.db" not in sys.modules:
        return False
    from django.conf import settings

    return bool(settings.configured and settings.DATABASES)


def _close(everything: bool) -> None:
    """Closes the connections of this thread: all, or those that are broken or past their `CONN_MAX_AGE`."""
    from django import db

    try:
        db.reset_queries()
        if everything:
            db.connections.close_all()
        else:
            db.close_old_connections()
    except Exception:
        # The outcome of the job does not depend on this.
        log.warning("cannot close Django's database connections", exc_info=True)


@contextlib.contextmanager
def around_call(ends_thread: bool) -> Iterator[None]:
    if _is_used():
        _close(everything=False)
    try:
        yield
    finally:
        if _is_used():
            _close(everything=ends_thread)


@contextlib.asynccontextmanager
async def around_task() -> AsyncIterator[None]:
    """Gives the task a thread of its own for `sync_to_async`, and so its own connections."""
    if not _is_used():
        yield
        return
    from asgiref.sync import ThreadSensitiveContext, sync_to_async

    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            await sync_to_async(_close)(everything=True)
