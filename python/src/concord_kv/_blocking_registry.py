"""The service registry of the blocking interface. The package exports its classes."""

from __future__ import annotations

import math

from ._client import HURRIED_SECONDS, Client
from ._drivers.threads import finish
from ._operations import levels, registrations, services
from ._operations.levels import Consistency
from ._results import Instance, Listing
from ._shared import BaseRegistration
from ._times import Duration, seconds


class Registry:
    """The running instances of services. The name `ID#NAME` is a service of a tenant."""

    def __init__(self, client: Client, ttl: Duration) -> None:
        self._client = client
        self._ttl = ttl

    def register(self, service: str, instance: str, value: object) -> Registration:
        """Registers an instance with a value such as its address, and replaces an instance of that name."""
        registrar = registrations.Registrar(self._client, service, instance, value, self._ttl)
        finish(registrar.start())
        return Registration(registrar)

    def instances(
        self, service: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Listing[Instance]:
        """Returns the instances, in the order of their names. The options are those of `Concord.get`."""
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
