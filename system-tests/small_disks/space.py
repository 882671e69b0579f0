"""Cases in which space goes and returns."""

import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from checked_load import wait

from .site import MIB, Endpoint, Node, Site, request

VALUE_BYTES = 500_000


def compact(site: Site, endpoint: Endpoint) -> None:
    revision = str(endpoint.status()["revision"])
    command = [site.program, "--endpoints", endpoint.address, "cluster", "compact", revision]
    subprocess.run(command, check=True, capture_output=True)


def fill(node: Node, left_bytes: int) -> None:
    """Lets another file take the free space."""
    with (node.mount / "other").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, node.free_bytes() - left_bytes)


def member_returns(site: Site) -> str:
    """A member that has deleted its files has the free space of one that has just started."""
    large, _, small = site.form((600, 600, 64), CONCORD_AUDIT_ENABLED="true")
    for number in range(26):
        site.write(large, f"keep:{number}", VALUE_BYTES)
    for number in range(140):
        site.write(large, f"photo:{number}", VALUE_BYTES)
    wait("the small member is not ready", lambda: not small.is_ready())
    site.delete(large, "photo:")
    compact(site, large)
    site.wait_until_whole()
    assert "it deletes them" in (site.work / f"{small.mount.name}.log").read_text()
    site.check_values(small)
    assert small.deleted_open_files() == []

    returned = small.free_bytes()
    small.stop()
    site.start(small)
    site.wait_until_whole()
    started = small.free_bytes()
    # A start may create one more segment, or remove one.
    assert returned >= started - 2 * MIB, (returned, started)
    return f"{returned / MIB:.1f} MiB free after the return, {started / MIB:.1f} MiB after a restart"


def space_returns(site: Site) -> str:
    """An idle store keeps its history, and so does a write just after another file has gone."""
    (node,) = site.form((200,))
    for number in range(14):
        site.write(node, f"large:{number % 2}", VALUE_BYTES)
    fill(node, 4 * MIB)
    # A further write could meet the full disk, and would then shorten the history with good reason.
    assert node.call("POST", "/cluster/snapshot").status >= 500
    wait("the disk is full", node.is_full)
    # The node measures the disk in this time.
    time.sleep(5)
    assert node.has_all_history()
    (node.mount / "other").unlink()
    site.write(node, "large:0", VALUE_BYTES)
    assert node.has_all_history(), f"the history was cut with {node.free_bytes() // MIB} MiB free"
    site.check_values(node)
    return f"{node.free_bytes() // MIB} MiB free, with all history"


def snapshots_under_load(site: Site) -> str:
    """Writes that arrive while a snapshot is written or removed are not refused."""
    (node,) = site.form((100,))
    for number in range(44):
        site.write(node, f"large:{number}", VALUE_BYTES)

    def overwrite(client: int) -> None:
        for number in range(100):
            site.write(node, f"large:{number % 11 * 4 + client}", VALUE_BYTES // 2)
            site.write(node, f"large:{number % 11 * 4 + client}", VALUE_BYTES)

    with ThreadPoolExecutor(4) as clients:
        list(clients.map(overwrite, range(4)))
    assert not node.has_all_history(), "the disk was not short"
    site.check_values(node)
    return "none of 800 writes was refused"


def data_does_not_fit(site: Site) -> str:
    """New data gets `disk_full`. The nodes stay ready and report their disks. Reads, renewals and deletes continue."""
    nodes = site.form((40, 40, 40))
    lease = nodes[0].call("POST", "/leases", {"ttl": "10m"}).data["id"]
    site.write(nodes[0], "keep", 10)
    count = 0
    # Close to the limit, the next snapshots may still free a little space.
    refusals = 0
    while refusals < 5:
        answer = site.put(nodes[0], f"photo:{count}", 200_000)
        if answer.status < 300:
            count, refusals = count + 1, 0
            continue
        assert answer.is_disk_full, answer
        refusals += 1
        time.sleep(1)
    assert nodes[0].call("GET", f"/kv/photo:{count}").status == 404

    wait("all nodes are ready", lambda: all(node.is_ready() for node in nodes), 5)
    full = [node for node in nodes if node.is_full()]
    assert len(full) >= 2
    health = subprocess.run([site.program, "--endpoints", nodes[0].address, "health"], capture_output=True, check=False)
    assert health.returncode != 0 and b"full disk" in health.stdout, health
    for node in full:
        assert b"ALARM NOSPACE" in request(f"http://{node.etcd}/health").body
        assert request(f"http://{node.etcd}/health?exclude=NOSPACE").status == 200
        assert node.call("POST", f"/leases/{lease}/keep_alive").status == 200
        site.check_values(node)

    site.delete(nodes[0], "photo:")
    site.write(nodes[0], "after", VALUE_BYTES)
    site.wait_until_whole()
    for node in nodes:
        site.check_values(node)
    return f"{count * 200_000 / MIB:.0f} MiB of data fit"


def own_files_leave_room(site: Site) -> str:
    """With the audit log, scheduled backups and the archive, no put fails in ten times the size of the disk."""
    disk_bytes, value_bytes, clients = 40 * MIB, 20_000, 4
    (node,) = site.form(
        (disk_bytes // MIB,),
        CONCORD_PROFILE="prod",
        CONCORD_AUTH_MODE="off",
        CONCORD_BACKUP_INTERVAL="1s",
        CONCORD_BACKUP_CONTINUOUS="true",
    )
    writes = 10 * disk_bytes // value_bytes // clients + 1

    def overwrite(client: int) -> None:
        for number in range(writes):
            # With such keys, the audit lines alone are larger than the disk allows.
            site.write(node, f"{'k' * 900}:{client}:{number % 10}", value_bytes)

    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(overwrite, range(clients)))
    site.check_values(node)
    audit = list((node.mount / "data/audit").glob("audit-*.jsonl"))
    audit_bytes = sum(path.stat().st_size for path in audit)
    assert all(path.name != "audit-0000000001.jsonl" for path in audit), "the audit log has not reached its limit"
    assert audit_bytes <= disk_bytes // 4, audit_bytes

    def reports_skipped_backups() -> bool:
        command = [site.program, "--endpoints", node.address, "health"]
        health = subprocess.run(command, capture_output=True, check=False)
        return health.returncode != 0 and b"skips its scheduled backups" in health.stdout

    wait("health reports the skipped backups", reports_skipped_backups)
    return f"none of {writes * clients} writes was refused, with {audit_bytes / MIB:.1f} MiB of audit log"
