"""The service registry: what ends a registration, what restores it, and what an observer gets."""

import asyncio
import itertools
import os
import secrets
import shutil
import subprocess

import pytest
from processes import PATIENCE, Node, background, wait_for
from relay import LOSE, rejection

import concord_kv
from concord_kv import aio

KEY = "service:web#a"
TTL = 6


def listed(db, service="web"):
    return [(it.instance, it.value) for it in db.registry().instances(service)]


def expire(relay, remote, service="web"):
    """Cuts the relayed handle off until its instance has expired."""
    relay.intercept = lambda *_: (503, b"<html>")
    wait_for(lambda: listed(remote, service) == [])


def reconnect(relay):
    relay.intercept = lambda *_: None


def test_renewals_keep_an_instance_and_its_end_leaves_no_lease(remote, node):
    with remote.registry(ttl=TTL).register("web", "a", {"port": 80}) as registration:
        token = registration.token
        assert not registration.ended(TTL * 1.5)
        assert [it.token for it in remote.registry().instances("web")] == [token]
    assert listed(remote) == [] and node.call("GET", "/leases")["leases"] == []
    with pytest.raises(concord_kv.Lost, match="deregistered"):
        registration.update(1)


def deregister(node, lease):
    path = "/services/web/instances/a"
    token = node.call("POST", f"{path}/keep_alive", {"lease": lease})["token"]
    node.call("DELETE", f"{path}?lease={lease}&token={token}")


REMOVALS = {
    "its key is deleted": lambda node, lease: node.call("DELETE", "/kv/service:web%23a"),
    "its lease is revoked": lambda node, lease: node.call("DELETE", f"/leases/{lease}"),
    "it is deregistered": deregister,
}


@pytest.mark.parametrize("removal", REMOVALS)
def test_a_removal_lasts(remote, node, removal, caplog):
    registration = remote.registry(ttl=TTL).register("web", "a", 1)
    REMOVALS[removal](node, registration.lease)
    with pytest.raises(concord_kv.Lost):
        registration.update(2)
    assert registration.ended(PATIENCE)
    with pytest.raises(concord_kv.Lost, match="removed or replaced"):
        registration.check()
    assert listed(remote) == [] and "removed or replaced" in caplog.text
    wait_for(lambda: node.call("GET", "/leases")["leases"] == [])


def test_a_removal_lasts_although_its_process_is_cut_off_for_longer_than_the_ttl(relayed, relay, remote, node):
    registration = relayed.registry(ttl=TTL).register("web", "a", 1)
    relay.intercept = lambda *_: (503, b"<html>")
    remote.delete(KEY)
    wait_for(lambda: node.call("GET", "/leases")["leases"] == [])
    reconnect(relay)
    assert registration.ended(PATIENCE) and listed(remote) == []


def test_a_replacement_ends_the_earlier_registration_and_outlasts_it(remote):
    registry = remote.registry(ttl=TTL)
    with registry.register("web", "a", "old") as old:
        token = old.token
        new = registry.register("web", "a", "new")
        assert old.ended(PATIENCE) and old.token is None
    assert listed(remote) == [("a", "new")] and new.token > token


def test_an_expired_instance_returns_with_its_last_value_although_an_answer_is_lost(relayed, relay, remote):
    losses = iter([LOSE])

    def lose_first_listing(path, _):
        relay.faults = losses if path.endswith("/instances/a") else iter([])

    with relayed.registry(ttl=TTL).register("web", "a", "first") as registration:
        registration.update(b"\xff")
        token = registration.token
        expire(relay, remote)
        with pytest.raises(concord_kv.Lost):
            registration.check()
        relay.intercept = lose_first_listing
        assert wait_for(lambda: registration.token) > token
        assert listed(remote) == [("a", b"\xff")]
    assert listed(remote) == []


def test_an_expired_instance_does_not_replace_its_successor(relayed, relay, remote):
    registration = relayed.registry(ttl=TTL).register("web", "a", "old")
    expire(relay, remote)
    with remote.registry(ttl=PATIENCE).register("web", "a", "new"):
        reconnect(relay)
        assert registration.ended(PATIENCE) and listed(remote) == [("a", "new")]


def back_up(node, tmp_path):
    subprocess.run(["concord", "--endpoints", node.url, "backup", "create", "--to", tmp_path / "backup"], check=True)


def restore(node, tmp_path):
    node.kill()
    shutil.rmtree(tmp_path / "node")
    subprocess.run(["concord", "backup", "restore", tmp_path / "backup", "--data-dir", tmp_path / "node"], check=True)
    node.start()


def test_an_instance_and_its_observer_continue_in_a_store_from_an_older_backup(remote, node, tmp_path):
    remote.put("before", 1)
    back_up(node, tmp_path)
    with remote.registry(ttl=TTL).register("web", "a", 1), remote.registry().watch("web") as lists:
        (before,) = next(lists)
        restore(node, tmp_path)
        (after,) = background(next, filter(None, lists)).result(PATIENCE)
        assert after.token > before.token


def test_a_registration_does_not_take_its_earlier_lease_in_a_backup_for_a_replacement(
    relayed, relay, remote, node, tmp_path
):
    def is_settled():
        leases = [it.lease for it in remote.registry().instances("web")]
        return registration.ended(0) or (leases == [registration.lease] and registration.lease != second)

    with relayed.registry(ttl=TTL).register("web", "a", "first") as registration:
        back_up(node, tmp_path)
        expire(relay, remote)
        reconnect(relay)
        second = wait_for(lambda: registration.lease)
        registration.update("last")
        restore(node, tmp_path)
        wait_for(is_settled)
        registration.check()
        assert listed(remote) == [("a", "last")]


def test_a_registration_outlasts_its_predecessor_in_a_backup(remote, node, tmp_path):
    with remote.registry(ttl=TTL).register("web", "a", "old"):
        back_up(node, tmp_path)
    with remote.registry(ttl=TTL).register("web", "a", "new") as registration:
        restore(node, tmp_path)
        wait_for(lambda: registration.ended(0) or listed(remote) == [("a", "new")])
        assert not registration.ended(0)


def test_a_successor_ends_a_registration_although_the_history_is_lost(relayed, relay, remote, node):
    registration = relayed.registry(ttl=2).register("web", "a", "old")
    expire(relay, remote)
    with remote.registry(ttl=PATIENCE).register("web", "a", "new"):
        node.call("POST", "/cluster/compact", {"revision": remote.put("later", 1)})
        reconnect(relay)
        assert registration.ended(PATIENCE) and listed(remote) == [("a", "new")]


def test_an_observer_continues_in_an_empty_store(remote, node, tmp_path):
    for number in range(20):
        remote.put("n", number)
    node.call("PUT", "/services/web/instances/a", {"value": 1, "ttl": PATIENCE})
    with remote.registry().watch("web") as lists:
        assert len(next(lists)) == 1
        node.kill()
        shutil.rmtree(tmp_path / "node")
        node.start()
        assert background(next, lists).result(PATIENCE) == []
        node.call("PUT", "/services/web/instances/b", {"value": 1, "ttl": PATIENCE})
        assert [it.instance for it in background(next, lists).result(PATIENCE)] == ["b"]


def test_an_observer_continues_in_a_store_with_a_higher_revision(remote, node, tmp_path):
    with Node(tmp_path / "other") as other:
        wait_for(other.is_ready)
        for number in range(20):
            other.call("PUT", "/kv/n", {"value": number})
    node.call("PUT", "/services/web/instances/a", {"value": 1, "ttl": PATIENCE})
    with remote.registry().watch("web") as lists:
        assert len(next(lists)) == 1
        node.kill()
        following = background(next, lists)
        shutil.rmtree(tmp_path / "node")
        (tmp_path / "other").rename(tmp_path / "node")
        node.start()
        assert following.result(PATIENCE) == []


def test_an_observer_whose_polls_are_refused_warns_and_reads_no_list(relayed, relay, caplog):
    with relayed.registry().watch("web") as lists:
        assert next(lists) == []
        requests = []

        def refuse(*request):
            requests.append(repr(request))
            return (503, b"<html>") if "/watch" in repr(request) else None

        relay.intercept = refuse
        background(next, lists, None)
        wait_for(lambda: "waits for the store" in caplog.text)
        assert not any("/services" in request for request in requests)


def test_an_expired_instance_returns_when_its_quota_has_room_again(relayed, relay, remote, node, caplog):
    subprocess.run(["concord", "--endpoints", node.url, "tenant", "create", "shop", "--max-keys", "2"], check=True)
    with relayed.registry(ttl=TTL).register("shop#web", "a", 1) as registration:
        expire(relay, remote, "shop#web")
        remote.put("shop:filler", 1)
        reconnect(relay)
        wait_for(lambda: "quota_exceeded" in caplog.text)
        # The refusal outlasts the new lease too.
        assert not registration.ended(TTL * 1.5)
        remote.delete("shop:filler")
        wait_for(lambda: registration.token)
        assert listed(remote, "shop#web") == [("a", 1)]
    assert caplog.text.count("quota_exceeded") == 1


@pytest.mark.parametrize("step", ["/keep_alive", "/kv/bulk/get", "/leases", "/instances/a"])
def test_each_step_of_a_registration_outlasts_a_refusal_that_can_pass(relayed, relay, remote, step):
    refused = []

    def refuse(path, _):
        if path.endswith(step):
            refused.append(path)
            return rejection(507, "quota_exceeded")

    with relayed.registry(ttl=TTL).register("web", "a", 1) as registration:
        expire(relay, remote)
        relay.intercept = refuse
        wait_for(lambda: len(refused) > 3 or registration.ended(0))
        assert not registration.ended(0)
        reconnect(relay)
        wait_for(lambda: listed(remote) == [("a", 1)])


@pytest.mark.parametrize(("status", "code"), [(401, "unauthorized"), (403, "forbidden")])
def test_a_refused_token_ends_an_expired_registration(relayed, relay, remote, status, code):
    registration = relayed.registry(ttl=2).register("web", "a", 1)
    expire(relay, remote)
    relay.intercept = lambda path, _: rejection(status, code) if path.endswith("/instances/a") else None
    assert registration.ended(PATIENCE)
    with pytest.raises(concord_kv.Error, match=code):
        registration.check()


def test_register_fails_in_an_outage(dead_address):
    with concord_kv.connect(dead_address, timeout=0.2) as db, pytest.raises(concord_kv.Unavailable):
        db.registry().register("web", "a", 1)


def test_a_refused_registration_changes_nothing(remote, node):
    with remote.registry(ttl=PATIENCE).register("web", "a", "kept"):
        for service, instance, value in [("web", "a", "x" * (20 << 20)), ("web", "a#b", 1), ("", "a", 1)]:
            with pytest.raises(concord_kv.Error) as caught:
                remote.registry(ttl=PATIENCE).register(service, instance, value)
            assert not caught.value.may_have_written
        assert listed(remote) == [("a", "kept")] and len(node.call("GET", "/leases")["leases"]) == 1


def test_a_lasting_refusal_ends_a_registration_with_its_reason(relayed, relay):
    registration = relayed.registry(ttl=2).register("web", "a", 1)
    relay.intercept = lambda *_: rejection(403, "forbidden")
    assert registration.ended(PATIENCE)
    with pytest.raises(concord_kv.Error, match="forbidden"):
        registration.check()


async def test_closing_the_handle_deregisters_and_wakes_each_waiter(node, remote):
    async with aio.connect(node.url, timeout=PATIENCE) as db:
        registration = await db.registry(ttl=PATIENCE).register("web", "a", 1)
        waiters = asyncio.gather(registration.ended(), registration.ended(PATIENCE))
        await asyncio.sleep(0)
    assert await waiters == [True, True] and listed(remote) == []


def test_a_forked_child_leaves_the_instance_to_its_parent(script):
    code = f"""
        with db.registry(ttl={PATIENCE}).register("web", "a", 1) as registration:
            if os.fork() == 0:
                registration.deregister()
                print(registration.ended(), registration.token)
                os._exit(0)
            os.wait()
            print(len(db.registry().instances("web")))
    """
    assert script(code).result().splitlines() == ["True None", "1"]


def test_a_slow_observer_gets_the_present_list_and_none_twice(remote, node):
    def register(instance, value):
        return node.call("PUT", f"/services/web/instances/{instance}", {"value": value, "ttl": PATIENCE})

    with remote.registry().watch("web") as lists:
        assert next(lists) == []
        lease = [register(number, number) for number in range(10)][0]["lease"]
        instances = next(lists)
        assert [it.value for it in instances] == list(range(10))
        instances.clear()
        following = background(next, lists)
        node.call("PUT", "/services/website/instances/other", {"value": 1})
        for value in (0, False):
            node.call("PUT", "/services/web/instances/0", {"value": value, "lease": lease})
        assert following.result(PATIENCE)[0].value is False
        last = background(next, lists, "closed")
    assert last.result(PATIENCE) == "closed"


def test_an_observer_leaves_a_node_that_is_not_ready(relay, node, remote):
    with concord_kv.connect([relay.url, node.url], timeout=PATIENCE) as db, db.registry().watch("web") as lists:
        assert next(lists) == []
        refusals = itertools.repeat(rejection(503, "not_ready", retryable=True))
        relay.intercept = lambda *_: next(refusals)
        with remote.registry(ttl=PATIENCE).register("web", "a", 1):
            assert [it.instance for it in next(lists)] == ["a"]


def test_a_tenant_registers_and_observes_its_own_services(tmp_path):
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)

        def concord(*arguments):
            variables = {**os.environ, "CONCORD_TOKEN": root, "CONCORD_ENDPOINTS": node.url}
            return subprocess.check_output(["concord", *arguments], env=variables, text=True, timeout=PATIENCE).strip()

        concord("tenant", "create", "shop")
        token = concord("token", "create", "--name", "shop", "--role", "tenant_shop")
        with concord_kv.connect(node.url, token, PATIENCE) as db, db.registry().watch("shop#web") as lists:
            assert next(lists) == []
            registration = db.registry(ttl=TTL).register("shop#web", "a/1 é", 1)
            registration.update(2)
            assert [(it.instance, it.value) for it in next(lists)] == [("a/1 é", 2)]
            assert db.registry().services("shop#") == [("shop#web", 1)]
            concord("lease", "revoke", str(registration.lease))
            assert registration.ended(PATIENCE) and next(lists) == []
            with pytest.raises(concord_kv.Error, match="forbidden"):
                db.registry().instances("web", consistency="eventual")
