"""A mirrored configuration and a fenced lock, on a client that openapi-python-client has generated.

    openapi-python-client generate --url http://127.0.0.1:4000/openapi.json --meta none --output-path concord_api
    CONCORD_ENDPOINTS=http://127.0.0.1:4000 python example.py
"""

import contextlib
import os
import threading
import time
import uuid

import httpx
from concord_api import Client, models
from concord_api.api.kv import kv_scan, kv_txn
from concord_api.api.locks import locks_acquire, locks_keep_alive, locks_release
from concord_api.api.watch import watch_watch
from concord_api.types import UNSET

# With these codes, another attempt can succeed.
PASSING = {"timeout", "outcome_unknown", "no_quorum", "not_ready", "overloaded", "shutting_down"}


class ConcordError(Exception):
    def __init__(self, code, message):
        super().__init__(f"{code}: {message}")
        self.code = code


class Concord:
    def __init__(self, endpoints, token=None):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        # Longer than every `wait` below.
        self.clients = [Client(url, headers=headers, timeout=httpx.Timeout(10)) for url in endpoints]

    def call(self, operation, *path, seconds=30, **arguments):
        """Returns the data of an answer. Tries the nodes in turn, so a write needs an `idempotency_key`."""
        deadline = time.monotonic() + seconds
        while True:
            client = self.clients[0]
            try:
                answer = operation.sync(*path, client=client, **arguments)
                # An error is an object too, so it is true.
                if not isinstance(answer, models.Error):
                    return answer.data
                reason = answer.error.message
                if answer.error.code not in PASSING:
                    raise ConcordError(answer.error.code, reason)
            except httpx.TransportError as error:
                reason = str(error)
            if time.monotonic() > deadline:
                raise ConcordError("outcome_unknown", reason)
            self.clients = [other for other in self.clients if other is not client] + [client]
            time.sleep(0.05)

    def txn(self, **body):
        return self.call(kv_txn, body=models.Txn.from_dict(body), idempotency_key=uuid.uuid4().hex)

    def mirror(self, prefix):
        """Yields the values below a prefix, and again after each change. A transaction appears as a whole."""
        while True:
            try:
                values, cursor = {}, UNSET
                while cursor is not None:
                    page = self.call(kv_scan, prefix=prefix, cursor=cursor)
                    values.update((record.key, record.value) for record in page.items)
                    cursor = page.next_cursor
                yield dict(values)
                start = {"from_revision": page.revision + 1}
                while True:
                    changes = self.call(watch_watch, prefix=prefix, wait="5s", **start)
                    start = {"after": changes.position}
                    for event in changes.events:
                        if isinstance(event, models.EventPut):
                            values[event.key] = event.value
                        else:
                            values.pop(event.key, None)
                    # The rest of a large revision is in the next answer.
                    if changes.events and changes.events[-1].mod_revision <= changes.revision:
                        yield dict(values)
            except ConcordError as error:
                if error.code not in ("compacted", "future_revision"):
                    raise

    @contextlib.contextmanager
    def lock(self, name, ttl=10):
        """Waits for a lock and renews it. Yields a function that writes only while the lock is held."""
        held = None
        while held is None:
            try:
                wish = models.AcquireBody(ttl=ttl, wait="5s")
                held = self.call(locks_acquire, name, body=wish, idempotency_key=uuid.uuid4().hex)
            except ConcordError as error:
                if error.code != "condition_failed":
                    raise
        done = threading.Event()

        def renew():
            # If this fails, the lock ends, and the fence rejects all further writes.
            with contextlib.suppress(ConcordError):
                while not done.wait(ttl / 3):
                    self.call(locks_keep_alive, name, body=models.LeaseOfBody(held.lease), seconds=ttl)

        def put(key, value):
            fence = {"key": held.key, "create_revision": held.token}
            if not self.txn(compare=[fence], success=[{"put": {"key": key, "value": value}}]).succeeded:
                raise ConcordError("condition_failed", f"the lock {name} is no longer held")

        threading.Thread(target=renew, daemon=True).start()
        try:
            yield put
        finally:
            done.set()
            with contextlib.suppress(ConcordError):
                self.call(locks_release, name, lease=held.lease, idempotency_key=uuid.uuid4().hex)


if __name__ == "__main__":
    db = Concord(os.environ["CONCORD_ENDPOINTS"].split(","), os.environ.get("CONCORD_TOKEN"))
    config = db.mirror("config:")
    print(next(config))
    with db.lock("config") as put:
        put("config:limit", 70)
    print(next(config))
