"""A broker and a result backend for Celery. Celery finds both by the scheme `concord`, without an import.

    app.conf.broker_url = app.conf.result_backend = "concord:///var/lib/shop"

A program that uses kombu alone imports this module before it connects.
"""

from typing import TYPE_CHECKING

from .. import _kombu  # noqa: F401
from ._losses import ResultLost, StoreFull
from ._transport import Transport

if TYPE_CHECKING:
    from ._backend import Backend

__all__ = ["Backend", "ResultLost", "StoreFull", "Transport"]


def __getattr__(name: str) -> type:
    """The backend needs Celery, which a user of kombu may lack."""
    if name != "Backend":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from ._backend import Backend

    return Backend
