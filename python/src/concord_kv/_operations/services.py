"""Reads and observes the service registry."""

from urllib.parse import urlencode

from .._client import Client
from .._errors import Error, Unavailable
from .._names import name_segment
from .._results import DrainMark, Instance, InstanceStatus, Listing, ServiceSummary
from .._times import steady_clock
from .._transport.messages import Request, segment
from .._transport.scope import Scope
from .._values import Fields, decode_value, text
from . import watches
from .levels import with_level
from .outages import Outage

# In a burst of changes, an observer reads about ten lists a second.
_LIST_INTERVAL_SECONDS = 0.1


def path(service: str) -> str:
    return f"/services/{name_segment(service, 'the name of a service')}"


def instance_path(service: str, instance: str) -> str:
    return f"{path(service)}/instances/{segment(instance, 'the name of an instance')}"


def key_prefix(service: str, root: str = "service:") -> str:
    """Returns the start of the keys of its instances, as docs/reference/key-layout.md lists them."""
    tenant, _, name = service.rpartition("#")
    return f"{tenant}:{root}{name}#" if tenant else f"{root}{name}#"


def state_key(service: str, instance: str, lease: int) -> str:
    return f"{key_prefix(service, '@service:')}state#{instance}#{lease:016x}"


async def instances(client: Client, service: str, level: str, scope: Scope | None = None) -> Listing[Instance]:
    call = client.call(Request("GET", with_level(path(service), level)), scope)
    answer = await call.run()
    found = (Instance(it["instance"], decode_value(it), it["lease"], it["token"]) for it in answer["instances"])
    return Listing(found, call.response.required_revision(), call.response.age())


async def services(client: Client, prefix: str, level: str) -> Listing[tuple[str, int]]:
    query = urlencode({"prefix": prefix}) if text(prefix, "a prefix") else ""
    call = client.call(Request("GET", with_level(f"/services?{query}" if query else "/services", level)))
    answer = await call.run()
    found = ((it["service"], it["instances"]) for it in answer["services"])
    return Listing(found, call.response.required_revision(), call.response.age())


async def states(client: Client, service: str, level: str) -> Listing[InstanceStatus]:
    call = client.call(Request("GET", with_level(f"{path(service)}?states=true", level)))
    answer = await call.run()
    return Listing(map(_status_of, answer["instances"]), call.response.required_revision(), call.response.age())


def _status_of(fields: Fields) -> InstanceStatus:
    return InstanceStatus(
        instance=fields["instance"],
        state=fields["state"],
        value=decode_value(fields),
        lease=fields["lease"],
        token=fields["token"],
        since=_time_of(fields["since"]),
        cause=fields["cause"],
        mark=_mark_of(fields["mark"]),
        can_drain=fields["can_drain"],
    )


def _mark_of(fields: Fields | None) -> DrainMark | None:
    if fields is None:
        return None
    return DrainMark(
        reason=fields["reason"], since=_time_of(fields["since"]), expires_at=_time_of(fields["expires_at"])
    )


def _time_of(milliseconds: int | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000


async def summaries(client: Client, prefix: str, level: str) -> Listing[ServiceSummary]:
    query = urlencode({"states": "true", "prefix": text(prefix, "a prefix")})
    call = client.call(Request("GET", with_level(f"/services?{query}", level)))
    answer = await call.run()
    names = ("service", "instances", "serving", "failing", "drained", "absent")
    found = (ServiceSummary(**{name: it.get(name) for name in names}) for it in answer["services"])
    return Listing(found, call.response.required_revision(), call.response.age())


class Observer:
    """Reads the list again after a watch has shown a change. So a slow reader gets the present, and no backlog."""

    def __init__(self, client: Client, service: str, level: str) -> None:
        path(service)
        self._client = client
        self._service = service
        self._level = level
        self._query: Fields = {"prefix": key_prefix(service)}
        self._scope = Scope(client.driver)
        self._is_closed = False
        self._has_started = False
        # Whether the instances may differ from the last list.
        self._is_outdated = True
        # Whether a request has failed since the last list. Another store may answer then, and have this position too.
        self._had_outage = False
        self._next_read = 0.0
        # A text, because the caller may change its list, and because Python counts 1 and True as equal.
        self._last = ""
        self._undelivered: Listing[Instance] | None = None

    async def start(self) -> None:
        """Reads the first list. Unlike later reads, this one fails in an outage."""
        if not self._has_started:
            await self._read()
            self._has_started = True

    async def next(self) -> Listing[Instance] | None:
        """Returns `None` once the observer is closed."""
        try:
            await self.start()
            await self._wait_for_list()
        except Error:
            if not self._is_closed:
                raise
        found = self._undelivered
        self._undelivered = None
        return None if self._is_closed else found

    def close(self) -> None:
        self._is_closed = True
        self._scope.end()

    async def _wait_for_list(self) -> None:
        outage = Outage(self._scope.pause, f"the watch of the service {self._service!r}")
        while self._undelivered is None:
            try:
                await (self._read() if self._is_outdated else self._poll())
                outage.end()
            except Unavailable as error:
                self._had_outage = True
                await outage.pause(error)

    async def _read(self) -> None:
        if (pause := self._next_read - steady_clock()) > 0:
            await self._scope.pause(pause)
        self._next_read = steady_clock() + _LIST_INTERVAL_SECONDS
        found = await instances(self._client, self._service, self._level, self._scope)
        self._query["after"] = found.revision
        self._is_outdated = self._had_outage = False
        content = repr([(it.instance, it.value, it.lease, it.token) for it in found])
        if content != self._last:
            self._last = content
            self._undelivered = found

    async def _poll(self) -> None:
        # After an outage, a poll comes before the read: only the poll waits for a node that is behind the last list.
        wait = _LIST_INTERVAL_SECONDS if self._had_outage else watches.POLL_SECONDS
        try:
            page = await watches.read_page(self._client, self._query, wait, self._scope, self._level)
            self._is_outdated = self._had_outage or bool(page.events)
        except Error as error:
            # The history does not continue the position after compaction or a restore, or in another cluster.
            if error.code not in ("compacted", "future_revision"):
                raise
            self._is_outdated = True
