"""Tests a client that openapi-python-client has generated. `run` starts the node."""

import os
import unittest

from concord_api import Client, models
from concord_api.api.kv import kv_scan, kv_txn
from concord_api.api.locks import locks_acquire, locks_release
from concord_api.api.watch import watch_watch

client = Client(os.environ["CONCORD_ENDPOINTS"])


def transact(*steps):
    return kv_txn.sync(client=client, body=models.Txn.from_dict({"success": steps})).data.results


class Generated(unittest.TestCase):
    def test_a_transaction_has_typed_results(self):
        results = transact(
            {"put": {"key": "t", "value": 1}},
            {"get": {"key": "t"}},
            {"touch": {"key": "t", "ttl": 30.0}},
            {"delete": {"key": "t"}},
            {"txn": {}},
        )
        kinds = [models.ResultPut, models.ResultGet, models.ResultTouch, models.ResultDelete, models.ResultTxn]
        self.assertEqual([type(result) for result in results], kinds)
        self.assertEqual(results[1].get.records[0].value, 1)

    def test_a_watch_has_typed_events(self):
        page = kv_scan.sync(client=client, prefix="py:").data
        transact({"put": {"key": "py:a", "value": {"c": None}}})
        (event,) = watch_watch.sync(client=client, prefix="py:", wait="5s", from_revision=page.revision + 1).data.events
        self.assertIsInstance(event, models.EventPut)
        self.assertEqual(event.value, {"c": None})

    def test_a_held_lock_gives_a_typed_error(self):
        body = models.AcquireBody(ttl="1m")
        held = locks_acquire.sync("py", client=client, body=body).data
        self.assertEqual(locks_acquire.sync("py", client=client, body=body).error.code, "condition_failed")
        self.assertGreater(locks_release.sync("py", client=client, lease=held.lease).data.revision, held.token)
