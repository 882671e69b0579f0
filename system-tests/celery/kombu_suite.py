"""Applies kombu's tests for all transports to `TEST_BROKER`. `suites.py` copies this file into kombu's source."""

import os

import kombu
import pytest
import servers

from . import common

URI = os.environ["TEST_BROKER"]
SCHEME = URI.partition(":")[0]
if SCHEME == "concord":
    import concord_kv.celery  # noqa: F401


@pytest.fixture
def connection():
    return kombu.Connection(URI)


@pytest.fixture
def invalid_connection():
    return kombu.Connection(f"{SCHEME}://127.0.0.1:{servers.free_port()}")


class test_BasicFunctionality(common.BasicFunctionality):
    pass


class test_ExchangeTypes(common.BaseExchangeTypes):
    pass


class test_Message(common.BaseMessage):
    pass


class test_EventLoop(common.BaseEventLoop):
    pass
