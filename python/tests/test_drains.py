"""Instances that fail or are drained: they leave the list, stay visible, and keep their registration."""

import contextlib
import secrets
import subprocess

import pytest
from processes import PATIENCE, Node, wait_for
from relay import LOSE, Relay, rejection

import concord_kv

TTL = 3


def listed(db):
    return [it.instance for it in db.registry().instances("web")]


def states(db):
    return {it.instance: it.state for it in db.registry().states("web")}


def expire(relay, remote):
    relay.intercept = lambda *_: (503, b"<html>")
    wait_for(lambda: set(states(remote).values()) <= {"absent"})
    relay.intercept = lambda *_: None


def test_a_drained_instance_keeps_its_registration_and_returns_with_its_last_value(remote):
    registry = remote.registry(ttl=TTL)
    with registry.register("web", "a", 1) as registration, registry.register("web", "b", 2):
        token = registration.token
        registry.drain("web", "a", reason="update", ttl=PATIENCE)
        assert listed(remote) == ["b"]
        wait_for(lambda: registration.state == "drained")
        registration.check()
        assert registration.token is None
        registration.update(b"\xff")
        status = registry.states("web")[0]
        assert (status.state, status.value, status.token, status.mark.reason) == ("drained", b"\xff", None, "update")
        assert status.mark.expires_at - status.mark.since == pytest.approx(PATIENCE, abs=PATIENCE / 2)
        summary = concord_kv.ServiceSummary(service="web", instances=1, serving=1, failing=0, drained=1, absent=0)
        assert registry.summaries("we") == [summary]

        with pytest.raises(concord_kv.ConditionFailed) as caught:
            registry.drain("web", "b")
        assert caught.value.details["reason"] == "last_instance"
        with pytest.raises(concord_kv.NotFound):
            registry.drain("web", "unknown")

        assert registry.undrain("web", "a") and not registry.undrain("web", "a")
        assert wait_for(lambda: registration.token) > token
        assert registry.instances("web")[0].value == b"\xff"
    assert states(remote) == {}


def test_a_drain_that_times_out_says_that_its_mark_stays_and_the_mark_outlasts_a_restart(remote, node, dead_address):
    registry = remote.registry(ttl=3600)
    with registry.register("web", "a", 1), concord_kv.connect([dead_address, node.url], timeout=PATIENCE) as operator:
        with pytest.raises(concord_kv.OutcomeUnknown) as caught:
            operator.registry().drain("web", "a", allow_last=True, wait=0.05)
        assert (caught.value.code, caught.value.details["mark"]) == ("timeout", "stays")
        assert states(remote) == {"a": "draining"}
    assert states(remote) == {"a": "absent"}
    with registry.register("web", "a", 1) as registration:
        assert registration.state == "drained" and listed(remote) == []


def test_only_a_change_of_state_writes_and_a_failing_start_replaces_nobody(remote):
    registry = remote.registry(ttl=TTL)
    with registry.register("web", "a", "old") as old, registry.register("web", "a", "new", failing="starts") as new:
        assert [it.value for it in registry.instances("web")] == ["old"]
        new.set_serving()
        assert [it.value for it in registry.instances("web")] == ["new"] and old.ended(PATIENCE)

        new.set_failing("\ud800" + "é" * 5000)
        (before,) = registry.states("web")
        new.set_failing("another cause")
        assert not new.ended(TTL / 2)
        assert registry.states("web") == [before] and listed(remote) == []
        assert before.cause.startswith("\\ud800é") and len(before.cause.encode()) <= 1024


def test_a_state_whose_request_has_failed_is_applied_later(relayed, relay, remote):
    with relayed.registry(ttl=TTL).register("web", "a", 1) as registration:
        refusals = iter([rejection(507, "quota_exceeded")])
        relay.intercept = lambda path, body: next(refusals, None) if "cause" in (body or {}) else None
        # A renewal can be the first to meet the refusal.
        with contextlib.suppress(concord_kv.Error):
            registration.set_failing("no disk")
        wait_for(lambda: states(remote) == {"a": "failing"})
        assert next(refusals, None) is None
        relay.path_part, relay.faults = "/update", iter([LOSE])
        registration.set_serving()
        assert listed(remote) == ["a"]


@pytest.mark.parametrize("state", ["failing", "drained"])
def test_an_unlisted_instance_returns_from_an_expiry_in_its_state(relayed, relay, remote, state):
    with relayed.registry(ttl=TTL).register("web", "a", 1) as registration:
        lease = registration.lease
        if state == "failing":
            registration.set_failing("no disk")
        else:
            remote.registry().drain("web", "a", allow_last=True)
        expire(relay, remote)
        wait_for(lambda: registration.lease not in (None, lease) or registration.ended(0))
        assert registration.state == state and states(remote) == {"a": state} and listed(remote) == []


def test_a_node_that_knows_no_states_still_gets_the_instance(relayed, relay, remote):
    relay.intercept = lambda _, body: rejection(400, "invalid_request") if "state" in (body or {}) else None
    with relayed.registry(ttl=TTL).register("web", "a", 1) as registration:
        registration.update(2)
        assert [(it.value, it.can_drain) for it in remote.registry().states("web")] == [(2, False)]


def test_a_token_without_rights_to_states_registers_and_returns_from_an_expiry(tmp_path):
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)
        (tmp_path / "root").write_text(root)

        def concord(line):
            command = ["concord", "--endpoints", node.url, "--token-file", tmp_path / "root", *line.split()]
            return subprocess.check_output(command, text=True, timeout=PATIENCE).strip()

        concord("role create web --permissions read,write,delete --at service:web#*")
        token = concord("token create --role web")
        with (
            Relay(node) as relay,
            concord_kv.connect(relay.url, token, PATIENCE) as db,
            concord_kv.connect(node.url, root, PATIENCE) as admin,
            db.registry(ttl=TTL).register("web", "a", 1) as registration,
        ):
            first = registration.token
            assert [(it.serving, it.failing, it.drained) for it in db.registry().summaries()] == [(1, None, None)]
            with pytest.raises(concord_kv.Error, match=r"forbidden.*@service:web#\*"):
                registration.set_failing("no disk")
            with pytest.raises(concord_kv.Error, match="forbidden"):
                db.registry().register("web", "b", 1, failing="starts")
            with pytest.raises(concord_kv.ConditionFailed) as caught:
                admin.registry().drain("web", "a", allow_last=True)
            assert caught.value.details["reason"] == "no_state"
            expire(relay, admin)
            assert wait_for(lambda: registration.token) > first and listed(db) == ["a"]
            admin.delete("service:web#a")
            assert registration.ended(PATIENCE)
            relay.shutdown()


def test_an_instance_that_a_quota_keeps_out_shows_that_cause_and_returns_by_itself(remote, node):
    subprocess.run(["concord", "--endpoints", node.url, "tenant", "create", "shop", "--max-keys", "2"], check=True)
    registry = remote.registry(ttl=TTL)
    with registry.register("shop#web", "a", 1, failing="starts") as registration:
        remote.put("shop:filler", 1)
        registration.set_serving()
        assert registration.state == "failing" and "a quota" in registry.states("shop#web")[0].cause
        registration.set_failing("no disk")
        assert registry.states("shop#web")[0].cause == "no disk"
        registration.set_serving()
        assert not registration.ended(TTL * 1.5)
        registration.check()
        remote.delete("shop:filler")
        wait_for(lambda: registry.instances("shop#web"))


def test_an_instance_whose_names_are_too_long_for_a_state_key_registers_without_one(remote):
    with remote.registry().register("s" * 512, "i" * 490, 1):
        assert [it.can_drain for it in remote.registry().states("s" * 512)] == [False]
