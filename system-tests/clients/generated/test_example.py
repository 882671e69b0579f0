"""Tests the generated client and the example. `run` starts the node."""

import os
import unittest

from concord_api import models
from example import Concord, ConcordError

# Nothing listens on the first endpoint.
db = Concord(["http://127.0.0.1:0", os.environ["CONCORD_ENDPOINTS"]])


def put(key, value):
    return {"put": {"key": key, "value": value}}


class Example(unittest.TestCase):
    def test_a_transaction_has_typed_results(self):
        steps = [put("t", 1), {"get": {"key": "t"}}, {"touch": {"key": "t", "ttl": 30.0}}, {"delete": {"key": "t"}}]
        results = db.txn(success=steps + [{"txn": {}}]).results
        kinds = [models.ResultPut, models.ResultGet, models.ResultTouch, models.ResultDelete, models.ResultTxn]
        self.assertEqual([type(result) for result in results], kinds)
        self.assertEqual(results[1].get.records[0].value, 1)

    def test_a_mirror_shows_whole_transactions(self):
        db.txn(success=[put("py:old", 0)])
        mirror = db.mirror("py:")
        self.assertEqual(next(mirror), {"py:old": 0})
        db.txn(success=[put("py:a", 1), put("py:b", {"c": None}), {"delete": {"key": "py:old"}}])
        self.assertEqual(next(mirror), {"py:a": 1, "py:b": {"c": None}})

    def test_a_lost_lock_cannot_write(self):
        with db.lock("py") as first:
            first("balance", 1)
            (holder,) = [key for key in next(db.mirror("")) if "lock" in key]
            db.txn(success=[{"delete": {"key": holder}}])
            with db.lock("py") as second:
                second("balance", 2)
                self.assertRaises(ConcordError, first, "balance", 3)
        self.assertEqual(next(db.mirror("balance")), {"balance": 2})
