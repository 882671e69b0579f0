"""Storages for the library `limits`, and so for slowapi and Flask-Limiter.

This import registers the schemes `concord` and `concord+https`, each also with `async+` in front.
"""

from ._aio import AsyncConcordStorage
from ._blocking import ConcordStorage

__all__ = ["AsyncConcordStorage", "ConcordStorage"]
