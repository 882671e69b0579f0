"""Reads without a quorum, and watches that begin with the present values."""

import pytest
from processes import PATIENCE, background, finished, wait_for

import concord_kv
from concord_kv import aio
from concord_kv._operations import keys

EVENTUAL = {"consistency": "eventual"}


def test_a_watch_begins_with_the_present_values_and_misses_no_change_during_their_scan(
    relayed, relay, remote, monkeypatch
):
    monkeypatch.setattr(keys, "_PAGE_RECORDS", 1)
    revisions = [remote.put("cfg/b", 1), remote.put("cfg/a", 2)]
    remote.put("other", 0)

    def change(path, _):
        if "cursor" in path and len(revisions) == 2:
            revisions.append(remote.put("cfg/b", 3))

    relay.intercept = change
    with relayed.watch("cfg/", initial=True) as events:
        seen = [next(events) for _ in range(3)]
    assert [(it.kind, it.key, it.value) for it in seen] == [
        ("put", "cfg/b", 1),
        ("put", "cfg/a", 2),
        ("put", "cfg/b", 3),
    ]
    assert [it.revision for it in seen] == revisions


def test_wrong_options_fail_before_a_request(dead_address):
    db = concord_kv.connect(dead_address)
    for read in (db.get, db.record, db.scan, db.watch, db.registry().instances, db.registry().services):
        for options in ({"consistency": "stale"}, {"consistency": "strong", "max_staleness": 1}):
            with pytest.raises(ValueError):
                read("a", **options)
    with pytest.raises(ValueError):
        db.watch("a", after=1, initial=True)


@pytest.mark.parametrize("is_restarted", [False, True], ids=["surviving node", "restarted node"])
def test_a_new_handle_gets_services_and_settings_without_a_quorum_and_catches_up(cluster, is_restarted):
    urls = [node.url for node in cluster]
    *others, last = cluster
    writer = concord_kv.connect(urls, timeout=PATIENCE)
    registration = writer.registry(ttl=PATIENCE).register("web", "a", "10.0.0.7:80")
    writer.put("cfg/a", 1)
    wait_for(lambda: concord_kv.connect(last.url, timeout=PATIENCE).get("cfg/a", **EVENTUAL))
    for node in others:
        node.kill()
    if is_restarted:
        last.kill()
        last.start()
        wait_for(lambda: concord_kv.connect(last.url, timeout=PATIENCE).get("cfg/a", **EVENTUAL))
    with pytest.raises(concord_kv.Unavailable):
        concord_kv.connect(urls, timeout=2).get("cfg/a")

    for module in (concord_kv, aio):
        db = module.connect(urls, timeout=PATIENCE)
        record = finished(db.record("cfg/a", **EVENTUAL))
        records = finished(db.scan("cfg/", **EVENTUAL))
        instances = finished(db.registry().instances("web", **EVENTUAL))
        services = finished(db.registry().services(**EVENTUAL))
        assert finished(db.get("cfg/a", **EVENTUAL)) == record.value == records[0].value == 1
        assert ([it.value for it in instances], services) == (["10.0.0.7:80"], [("web", 1)])
        assert all(it.age > 1 for it in (record, records, instances, services))
        with pytest.raises(concord_kv.Unavailable):
            finished(module.connect(urls, timeout=2).get("cfg/a", max_staleness=0.5))

    with (
        writer,
        concord_kv.connect(urls, timeout=PATIENCE) as db,
        db.watch("cfg/", initial=True, **EVENTUAL) as events,
        db.registry().watch("web", **EVENTUAL) as lists,
    ):
        assert (next(events).value, len(next(lists))) == (1, 1) and events.age > 1
        event = background(next, events)
        instances = background(next, lists)
        for node in others:
            node.start()
        writer.put("cfg/a", 2)
        registration.update("10.0.0.8:80")
        assert event.result(PATIENCE).value == 2
        assert [it.value for it in instances.result(PATIENCE)] == ["10.0.0.8:80"]
        assert db.scan("cfg/").age is None
