"""One command's project: what its files define, and what of it is in the local cluster."""

import asyncio
import os
from collections.abc import AsyncGenerator, Collection, Sequence
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load
from sextant._shared.kube.client.projects import list_services
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import DeleteOptions, RestClient, Selection
from sextant._shared.kube.kinds.containers import is_engine_pod
from sextant._shared.kube.kinds.projects import (
    CONTAINER_NAME_ANNOTATION,
    ONE_OFF_LABEL,
    PROJECT_LABEL,
    SERVICE_ANNOTATION,
    ProjectService,
    Replica,
    State,
    replica_of,
    resource_name,
)
from sextant._tools.compose.cluster.runtime import LocalRuntime
from sextant._tools.compose.context import Context
from sextant._tools.compose.definition import Definition, load_definition
from sextant._tools.compose.errors import NO_FILE_TO_RUN, RefusalError
from sextant._tools.compose.identity import find_named_by_dev, find_record, new_name
from sextant._tools.compose.labels import AUTO_REMOVE
from sextant._tools.compose.settings import Settings
from sextant._tools.project.records import Record, find_project, list_records, path_text

REMOVED_BY = "sextant.dev/removed-by"
"""On the pod of an attached ``run --rm``: the id of the process that deletes it, once it has read all its output."""
_STATUS_SECONDS = 120


class Container(NamedTuple):
    """A replica of a service, with its ``number`` from 1, or a one-off, whose number is 0."""

    service: str
    replica: Replica
    number: int
    project: str = ""
    """Compose's name for the project, with which the usual name of a replica begins."""

    @property
    def name(self) -> str:
        return self.replica.name

    @property
    def short_name(self) -> str:
        """The name before its lines in a log, such as ``web-1``."""
        short = f"{self.service}-{self.number}"
        return short if self.name == f"{self.project}-{short}" else self.name

    @property
    def state(self) -> str:
        return self.replica.state.value

    @property
    def is_active(self) -> bool:
        return self.replica.state in (State.RUNNING, State.RESTARTING)

    @property
    def is_one_off(self) -> bool:
        return self.number == 0

    @property
    def status(self) -> JSONObject:
        statuses = (self.replica.pod.get("status") or {}).get("containerStatuses") or ()
        return next((status for status in statuses if status["name"] == self.replica.container), {})

    @property
    def id(self) -> str:
        """The runtime's id of its latest run; "" before the first."""
        return str(self.status.get("containerID", "")).rpartition("/")[2]

    @property
    def exit_codes(self) -> dict[str, int]:
        """By the runtime's id, the exit codes of its last two runs, as far as those have ended."""
        ends = ((self.status.get(key) or {}).get("terminated") for key in ("lastState", "state"))
        return {end.get("containerID", "").rpartition("/")[2]: end["exitCode"] for end in ends if end}


def containers_of(services: Sequence[ProjectService]) -> list[Container]:
    containers = []
    for service in services:
        for number, replica in enumerate(service.replicas, 1):
            containers.append(Container(service.name, replica, number, service.project))
    return containers


class Session(Context):
    """After ``find``, a project has a ``definition`` if it has Compose files, and a ``record`` if it was deployed."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.runtime = LocalRuntime(self.layout)
        self.clock: Clock = SystemClock()
        self.record: Record | None = None
        self.given_name = self.choice.name or os.environ.get("COMPOSE_PROJECT_NAME", "")
        self.new_name = resource_name(self.given_name or self.folder.name)
        """``dev``'s name for the project, while it has no record."""
        self._client: RestClient | None = None

    @property
    def client(self) -> RestClient:
        if self._client is None:
            self._client = connect(load([self.layout.kubeconfig]).client_config(), user_agent="sextant-compose")
        return self._client

    @property
    def name(self) -> str:
        """Compose's name for the project."""
        if self.definition:
            return self.definition.name
        return (self.record.compose_name or self.record.name) if self.record else self.new_name

    @property
    def place(self) -> tuple[str, str]:
        """The project's label and namespace."""
        assert self.record is not None, "it has been deployed"
        return self.record.name, self.record.namespace

    async def open(self, services: Collection[str]) -> Definition:
        """Start the cluster, and find a project that has Compose files with the ``services``."""
        await self.find(services, creates=True, wakes=False, runs=False)
        if not self.definition:
            raise RefusalError(NO_FILE_TO_RUN)
        return self.definition

    async def find(self, services: Collection[str], *, creates: bool, wakes: bool, runs: bool) -> None:
        """Find the project. If it has Compose files, they must have the ``services``.

        A verb that ``creates`` something starts the cluster. One that ``wakes`` does so only if there is a stopped one.
        One that ``runs`` new containers needs all the files that they name.
        """
        is_named_only = bool(self.choice.name) and not (creates or self.choice.files)
        self.definition = load_definition(self.choice, () if is_named_only else services)
        if self.definition and runs:
            self.definition.require_complete(services)
        is_needed = creates and self.definition is not None
        is_woken = (creates or wakes) and self.layout.kubeconfig.exists()
        is_starting = not self.is_cluster_running() and (is_needed or is_woken)
        if is_starting:
            await self._start_cluster()
        if self.finds_cluster():
            await self._find_record()
            if not self.record and self.choice.is_usual:
                await self._take_name_from_dev(services)
        if is_named_only and self._has_other_files():
            self.definition = None
        elif is_named_only and services:
            self.definition = load_definition(self.choice, services)
        if is_starting:
            await self._wait_for_statuses()

    async def wake(self) -> None:
        """Start the cluster if there is a stopped one, for a verb that may act on any project."""
        if not self.is_cluster_running() and self.layout.kubeconfig.exists():
            await self._start_cluster()
            for record in await list_records(self.client):
                self.record = record
                await self._wait_for_statuses()

    def _has_other_files(self) -> bool:
        """Whether the project was not made from this folder's files, which then say nothing of it."""
        if not (self.record and self.definition and self.record.compose_files):
            return False
        return path_text(self.definition.files[0]) not in self.record.compose_files

    async def _start_cluster(self) -> None:
        from sextant._tools.project.deploying.target import install_node_programs, start_cluster

        if not self.settings.no_install:
            install_node_programs(self.layout, yes=self.settings.approves_all)
        await asyncio.to_thread(start_cluster, self.layout)

    async def _wait_for_statuses(self) -> None:
        """Wait until the API no longer says that containers run which ended with the cluster."""
        node = (load_settings(self.layout) or ClusterSettings()).effective_node_name
        patience = Patience(self.client.clock, _STATUS_SECONDS)
        while True:
            containers = containers_of(await self.all_services())
            local = (one for one in containers if one.replica.pod["spec"].get("nodeName") == node)
            claimed = {one.id for one in local if one.replica.state is State.RUNNING}
            listed = (await self.runtime.call("ListContainers", {})).get("containers") or ()
            if claimed <= {one["id"] for one in listed if one["state"] == "CONTAINER_RUNNING"}:
                return
            await patience.sleep_or_raise(RefusalError("the node has not reported on the project's containers in time"))

    def is_cluster_running(self) -> bool:
        return supervisor_pid(self.layout) is not None and self.layout.cri_socket.exists()

    def finds_cluster(self) -> bool:
        """Return whether the cluster runs, with a warning if there is one that does not."""
        is_running = self.is_cluster_running()
        if not is_running and self.layout.kubeconfig.exists():
            self.output.warn("the cluster's node is stopped, so no container is seen: 'up' or 'start' starts it")
        return is_running

    async def _find_record(self) -> None:
        if self.definition:
            records = await list_records(self.client)
            self.record = find_record(records, self.definition, self.choice, self.folder)
            self.new_name = new_name(records, self.definition, self.choice)
        else:
            self.record = await find_project(self.client, self.folder, self.given_name)

    async def _take_name_from_dev(self, services: Collection[str]) -> None:
        """Find what ``dev --name`` has deployed from the folder. Its volumes are called after that name."""
        self.record = find_named_by_dev(await list_records(self.client), self.definition, self.folder)
        if self.record:
            self.output.progress(f"note: this folder's project is called {self.record.name}; -p names another")
            self.choice = replace(self.choice, default_name=self.record.name)
            self.definition = load_definition(self.choice, services)

    async def require(self, names: Collection[str]) -> None:
        known = [service.name for service in await self.all_services()]
        if unknown := [name for name in names if name not in known]:
            raise RefusalError(
                f"no such service: {unknown[0]}\nthe project {self.name} has: {', '.join(known) or 'none'}"
            )

    async def all_services(self) -> list[ProjectService]:
        """Return the services in the cluster, also orphans and those of other profiles."""
        services = await list_services(self.client, *self.place) if self.record else []
        model = self.definition.model if self.definition else None
        keys = {
            resource_name(key): key
            for key in ((*model.document["services"], *model.inactive_services) if model else ())
        }
        return [replace(service, name=keys.get(service.name, service.name)) for service in services]

    async def services(self, names: Collection[str] = ()) -> list[ProjectService]:
        """Return the services in the cluster that are named, or else all that are active."""
        return [service for service in await self.all_services() if self.is_chosen(service.name, names)]

    async def one_offs(self) -> list[Container]:
        """Return the containers of ``run``. Those of ``run --rm`` that have ended are deleted instead."""
        if not self.record:
            return []
        selection = Selection(labels=f"{PROJECT_LABEL}={self.record.name},{ONE_OFF_LABEL}")
        found = []
        for pod in (await self.client.list(PODS, self.record.namespace, selection=selection))["items"] or ():
            if is_engine_pod(pod):
                continue
            annotations = meta.annotations(pod)
            replica = replica_of(pod, annotations[CONTAINER_NAME_ANNOTATION])
            if replica.state is State.EXITED and _is_left_to_remove(pod):
                await self.delete_pod(pod)
            else:
                found.append(Container(annotations[SERVICE_ANNOTATION], replica, 0))
        return found

    async def delete_pod(self, pod: JSONObject, grace_seconds: int | None = 0) -> None:
        with suppress_status(HTTPStatus.NOT_FOUND):
            options = DeleteOptions("Background", grace_seconds)
            await self.client.delete(PODS, meta.name(pod), meta.namespace(pod), options=options)

    async def end_one_off(self, container: Container, grace_seconds: int | None) -> None:
        """Delete the pod of a one-off, and wait until its process has ended."""
        pod = container.replica.pod
        await self.delete_pod(pod, 1 if grace_seconds == 0 else grace_seconds)  # with 0, the pod is gone before that
        await wait_until_gone(self.client, PODS, pod)

    async def changes(self) -> AsyncGenerator[None]:
        """Yield at once, and whenever the project's pods have changed."""
        project, namespace = self.place
        while True:
            selection = Selection(labels=f"{PROJECT_LABEL}={project}")
            async with await self.client.watch(PODS, namespace, selection=selection, bookmarks=False) as watch:
                yield
                async for _ in watch.batches():
                    yield

    async def close(self) -> None:
        await self.runtime.close()
        if self._client:
            await self._client.close()


def _is_left_to_remove(pod: JSONObject) -> bool:
    """Whether a one-off has ``--rm``, and its own command will not delete it: that has detached, or was killed."""
    annotations = meta.annotations(pod)
    was_killed = REMOVED_BY in annotations and not Path("/proc", annotations[REMOVED_BY]).exists()
    return was_killed or AUTO_REMOVE in annotations
