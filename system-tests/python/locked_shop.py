"""The application of the guide, with a route that takes a lock. The Rust worker does the same under that lock."""

import asyncio
import fcntl
from pathlib import Path

from shop import app, db


async def check_alone():
    """A lock of the system is the witness, because it ends exactly with its process."""
    with open("witness", "w") as witness:
        try:
            fcntl.flock(witness, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            Path("two-holders").touch()
        await asyncio.sleep(0.02)


@app.post("/locked")
async def locked():
    async with db.lock("ledger", ttl=3) as lock:
        count = await db.get("ledger:count", 0)
        if lock.is_held():
            await check_alone()

        async def write(tx):
            # Without the lock, this put would lose updates, and the add would not.
            tx.put("ledger:count", count + 1)
            tx.add("locked-by:python", 1)

        await lock.transaction(write)
