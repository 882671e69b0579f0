"""The storage for asyncio. `limits` documents its methods."""

from limits.aio.storage import MovingWindowSupport, SlidingWindowCounterSupport, Storage
from limits.storage.base import TimestampedSlidingWindow

from .._drivers.tasks import Tasks
from .._errors import Error
from .._times import Duration
from ._windows import KEY_PREFIX_DEFAULT, Windows


class AsyncConcordStorage(Storage, MovingWindowSupport, SlidingWindowCounterSupport, TimestampedSlidingWindow):
    """Keeps the windows of `limits`. Once an outage is known, its calls fail quickly.

    Args:
        wrap_exceptions: Whether errors become a `StorageError` of `limits`.
        key_prefix: The start of all its keys. `reset` deletes only those.
        timeout: How long each call may take. The default is `CONCORD_TIMEOUT`, or 10 seconds.
    """

    STORAGE_SCHEME = ["async+concord", "async+concord+https"]

    def __init__(
        self,
        uri: str,
        wrap_exceptions: bool = False,
        key_prefix: str = KEY_PREFIX_DEFAULT,
        *,
        timeout: Duration | None = None,
    ) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._windows = Windows(uri, key_prefix, timeout, Tasks())

    @property
    def base_exceptions(self) -> type[Exception]:
        return Error

    async def check(self) -> bool:
        return await self._windows.check()

    async def reset(self) -> int:
        return await self._windows.reset()

    async def clear(self, key: str) -> None:
        await self._windows.clear(key)

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        return await self._windows.add_to_fixed(key, expiry, amount)

    async def get(self, key: str) -> int:
        return await self._windows.fixed_count(key)

    async def get_expiry(self, key: str) -> float:
        return await self._windows.fixed_end(key)

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return await self._windows.acquire_moving(key, limit, expiry, amount)

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        return await self._windows.moving(key, expiry)

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return await self._windows.acquire_sliding(key, limit, expiry, amount)

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        return await self._windows.sliding(key, expiry)

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        await self._windows.clear(key)
