"""The controller manager: runs the enabled controllers with shared caches and optional leader election."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.leaderelection import LeaderElector, LeaseSettings
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS, EVENT_SOURCES, SERVICE_ACCOUNTS
from sextant._systems.kubernetes.controllers.context import Controller, ControllerContext, ControllersConfig

COMPONENT_NAME = "kube-controller-manager"

type ClientAs = Callable[[str], RestClient]
type Constructor = Callable[[ControllerContext], Controller]


class UnknownControllerError(SextantError):
    """A configured controller does not exist."""


class ControllerManager:
    """The controller manager component. A failed controller is restarted without stopping the others.

    ``client_as`` returns a client for a service account in kube-system. With it, each controller uses its own account,
    while caches and events use the manager's; without it, everything uses ``client``. With a ``lease``, controllers
    start only after this process becomes leader, and write only while it is. Losing the lease ends the process, or
    with ``rejoins_election`` only the term: the next one starts with new controllers and caches.
    """

    def __init__(
        self,
        client: RestClient,
        config: ControllersConfig | None = None,
        *,
        client_as: ClientAs | None = None,
        lease: LeaseSettings | None = None,
        constructors: Mapping[str, Constructor] | None = None,
    ) -> None:
        self.config = config or ControllersConfig()
        self._elector = LeaderElector(client, lease) if lease else None
        self._client = self._fenced(client)
        self.informers = InformerFactory(self._client, sharing=(NODES, PODS))
        self._client_as = client_as
        self._accounts: dict[str, RestClient] = {}
        self._constructors = CONTROLLERS if constructors is None else constructors
        self._recorders: dict[str, EventRecorder] = {}
        self._tasks: TaskSet | None = None
        self._candidacy: asyncio.Task[None] | None = None
        self.controllers: dict[str, Controller] = {}

    async def start(self, host: Host) -> None:
        self._construct()
        host.spawn(self._main(host), name="main")
        if self._elector is None:
            await self.informers.wait_synced()

    def _construct(self) -> None:
        names = chosen(self.config.controllers, self._constructors)
        self.controllers = {name: self._constructors[name](self._context(name)) for name in names}

    def _fenced(self, client: RestClient) -> RestClient:
        return self._elector.fenced(client) if self._elector else client

    def _context(self, name: str) -> ControllerContext:
        account = SERVICE_ACCOUNTS.get(name, name)
        if self._client_as is not None and account and name not in self._accounts:
            self._accounts[name] = self._fenced(self._client_as(account))
        client = self._accounts.get(name, self._client)
        self._recorders[name] = EventRecorder(self._client, EVENT_SOURCES.get(name, name))
        return ControllerContext(client, self.informers, self._recorders[name], self.config)

    async def stop(self) -> None:
        if self._tasks is not None:
            await self._tasks.cancel()
            for recorder in self._recorders.values():
                await recorder.flush()
            self._tasks = None
        if self._candidacy is not None:  # releases the lease while the client is still open
            self._candidacy.cancel()
            await asyncio.wait([self._candidacy])

    async def _main(self, host: Host) -> None:
        if self._elector is None:
            await self._run_all(host)
            return
        self._candidacy = asyncio.current_task()
        host.report(Status.READY, "waiting to lead")
        await self._elector.lead(partial(self._run_term, host), rejoins=self.config.rejoins_election)

    async def _run_term(self, host: Host) -> None:
        """Run the controllers, then drop them: their caches and expectations say nothing about a later term."""
        if not self.controllers:
            self._construct()
        host.report(Status.READY, "leading")
        try:
            await self._run_all(host)
        finally:
            self.informers = InformerFactory(self._client, sharing=(NODES, PODS))
            self.controllers, self._recorders = {}, {}
            host.report(Status.READY, "waiting to lead")

    async def _run_all(self, host: Host) -> None:
        failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._tasks = tasks = TaskSet(failed.set_exception)
        tasks.spawn(self.informers.run(), name="informers")
        for name, controller in self.controllers.items():
            guarded = guard(name, controller.run, host.clock, Backoff(maximum=30.0), host.logger)
            tasks.spawn(guarded, name=name)
            tasks.spawn(self._recorders[name].run(), name=f"{name}.events")
        try:
            await failed
        finally:
            await tasks.cancel()


def chosen(wanted: tuple[str, ...], known: Mapping[str, Constructor]) -> list[str]:
    """Resolve a selection such as ``("*", "-cronjob")`` to controller names, in the order of ``known``.

    Raises:
        UnknownControllerError: a name is not known; the message lists those that are.

    """
    plain = {name.removeprefix("-") for name in wanted} - {"*"}
    if unknown := sorted(plain - set(known)):
        raise UnknownControllerError(f"unknown controllers {unknown} (valid values: {sorted(known)})")
    included = set(known) if "*" in wanted else {name for name in wanted if not name.startswith("-")}
    excluded = {name[1:] for name in wanted if name.startswith("-")}
    return [name for name in known if name in included - excluded]
