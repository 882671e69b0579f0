"""The service registry of the blocking interface. The package exports its classes."""

from __future__ import annotations

import math

from ._client import HURRIED_SECONDS, Client
from ._drivers.threads import finish
from ._operations import drains, levels, registrations, services
from ._operations.levels import Consistency
from ._results import Instance, InstanceStatus, Listing, ServiceSummary
from ._shared import BaseRegistration
from ._times import Duration, seconds
from ._values import text


class Registry:
    """The running instances of services. The name `ID#NAME` is a service of a tenant."""

    def __init__(self, client: Client, ttl: Duration) -> None:
        self._client = client
        self._ttl = ttl

    def register(self, service: str, instance: str, value: object, *, failing: str | None = None) -> Registration:
        """Registers an instance with a value such as its address, and replaces an instance of that name.

        Args:
            failing: A cause with which it begins as failing. It is then neither listed nor replaces an instance,
                until `set_serving`.
        """
        registrar = registrations.Registrar(self._client, service, instance, value, self._ttl, failing)
        finish(registrar.start())
        return Registration(registrar)

    def instances(
        self, service: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Listing[Instance]:
        """Returns the listed instances, in the order of their names. The options are those of `Concord.get`."""
        return finish(services.instances(self._client, service, levels.query_of(consistency, max_staleness)))

    def services(
        self, prefix: str = "", *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Listing[tuple[str, int]]:
        """Returns the services that have instances, in order, each with the number of its instances.

        Args:
            prefix: The start of their names. `ID#` selects the services of a tenant.
            consistency: "eventual" lets one node answer, also without a quorum. The default is linearizable.
            max_staleness: Makes the read eventual, and fails if the answer could be older than this.
        """
        return finish(services.services(self._client, prefix, levels.query_of(consistency, max_staleness)))

    def states(
        self, service: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Listing[InstanceStatus]:
        """Returns all instances, also those that fail or are drained. The options are those of `Concord.get`."""
        return finish(services.states(self._client, service, levels.query_of(consistency, max_staleness)))

    def summaries(
        self, prefix: str = "", *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Listing[ServiceSummary]:
        """Counts the instances of each service by their states. The options are those of `services`."""
        return finish(services.summaries(self._client, prefix, levels.query_of(consistency, max_staleness)))

    def drain(
        self,
        service: str,
        instance: str,
        *,
        reason: str = "",
        ttl: Duration | None = None,
        allow_last: bool = False,
        wait: Duration = 30,
    ) -> int:
        """Takes an instance out of the list, and lets its process run. Returns the revision of the mark that does so.

        It returns when the instance has left the list. One in Python leaves at its next renewal. It raises `NotFound`
        for an unknown instance, and `ConditionFailed` for the last one that serves or for one without a state.

        Args:
            reason: A text for other operators. It is added to the reason of an earlier drain.
            ttl: How long the mark lasts. Without it, it lasts until `undrain`, also across restarts of the instance.
                Of two drains, the longer one counts.
            allow_last: Whether to drain it although no other instance serves.
            wait: The time after which it raises `OutcomeUnknown` with the code "timeout". The mark then stays.
        """
        return finish(
            drains.drain(self._client, service, instance, reason=reason, ttl=ttl, allow_last=allow_last, wait=wait)
        )

    def undrain(self, service: str, instance: str) -> bool:
        """Removes the mark of an instance, and returns whether it had one. It does not wait until that is listed."""
        return finish(drains.undrain(self._client, service, instance))

    def watch(
        self, service: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Observation:
        """Follows the instances of a service. The options are those of `Concord.watch`."""
        return Observation(services.Observer(self._client, service, levels.query_of(consistency, max_staleness)))


class Registration(BaseRegistration):
    """An `instance` of a `service` that this process renews, until `deregister` or the end of its `with` block.

    If it expires, it is registered again. If another client removes or replaces it, the registration ends.
    """

    def __enter__(self) -> Registration:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        finish(self._registrar.stop(None if error is None else HURRIED_SECONDS))

    def update(self, value: object) -> int:
        """Changes the value that others see, and returns the revision. Raises `Lost` unless it is registered."""
        return finish(self._registrar.update(value))

    def set_failing(self, cause: str) -> None:
        """Takes the instance out of the list, and shows it as failing. While it fails, its first cause stays.

        If it raises because of an outage, the registration applies the state as soon as it can.
        """
        finish(self._registrar.set_failure(text(cause, "a cause")))

    def set_serving(self) -> None:
        """Lists a failing instance again, unless it is drained or a quota keeps it out: `state` tells.

        An outage has the same effect as on `set_failing`.
        """
        finish(self._registrar.set_failure(None))

    def ended(self, timeout: Duration | None = None) -> bool:
        """Waits until the registration has ended for good. `check` then raises the reason.

        Args:
            timeout: The time after which it returns false. Without it, it waits without limit.
        """
        return finish(self._registrar.ended(math.inf if timeout is None else seconds(timeout)))

    def deregister(self) -> None:
        """Removes the instance. If the store does not answer, it logs a warning, and the instance expires."""
        finish(self._registrar.stop())


class Observation:
    """The present instances of a service, and a new list after changes, also across outages."""

    def __init__(self, observer: services.Observer) -> None:
        self._observer = observer

    def __enter__(self) -> Observation:
        finish(self._observer.start())
        return self

    def __exit__(self, *_: object) -> None:
        self._observer.close()

    def __iter__(self) -> Observation:
        return self

    def __next__(self) -> Listing[Instance]:
        instances = finish(self._observer.next())
        if instances is None:
            raise StopIteration
        return instances

    def close(self) -> None:
        """Ends the iteration, also while another thread or task waits in it."""
        self._observer.close()
