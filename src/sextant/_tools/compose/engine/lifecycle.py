"""Starts, stops and removes the containers of a service, and runs their hooks."""

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator

from sextant._tools.compose import labels
from sextant._tools.compose.backend import Dependencies, Service, Status
from sextant._tools.compose.engine.client import CONFLICT, LOCKED, NOT_FOUND, NoEngineError, ignoring
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.engine.volumes import mounted
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.threads import in_parallel


class ContainerLifecycle:
    """The ``Lifecycle`` of containers. ``printer``, if any, gets the output of hooks."""

    def __init__(self, project: Project, printer: Printer | None = None, *, runs_pre_stop: bool = True) -> None:
        self.project = project
        self.printer = printer
        self._runs_pre_stop = runs_pre_stop
        self._restarting_sharers = threading.Lock()

    def start(self, service: Service[Container], raise_if_cancelled: Callable[[], None]) -> Iterator[Container]:
        from sextant._tools.compose.engine.hooks import run_pre_start

        def start_one(container: Container) -> Container:
            raise_if_cancelled()
            if not self._try_start(container):
                with self._restarting_sharers:
                    if not self._try_start(container):  # another thread may have restarted them
                        self._start_before_sharers(container)
            after_start(self.project, container, self.printer)
            return container

        idle = [one for one in service.containers if one.state != "running"]
        if not idle:
            return
        if len(idle) == len(service.containers):
            run_pre_start(self.project, idle[0], self.printer)
        yield start_one(idle[0])  # the first one gets the port that they all ask for
        yield from in_parallel(start_one, idle[1:])

    def _try_start(self, container: Container) -> bool:
        """Start a container, unless a rootless node must first change the owners in a volume that others are using."""
        with ignoring(LOCKED):
            self.project.engine.post(f"{container.path}/start", {"sextant-can-wait": True})
            return True
        return False

    def _start_before_sharers(self, container: Container) -> None:
        """Stop the replicas that use a container's volumes as a user other than root, and start them again after it."""
        engine = self.project.engine
        output = self.project.output
        volumes = mounted([container])
        sharers = [one for one in self.project.containers() if one.state == "running" and volumes & mounted([one])]
        users = {one: engine.get(f"{one.path}/json")["Config"]["User"].partition(":")[0] for one in sharers}
        sharers = [one for one in sharers if users[one] not in ("", "0", "root")]
        with contextlib.ExitStack() as restarts:
            for sharer in sharers:
                output.warn(f"{sharer.name} is restarted once, to see the same owners in a volume as {container.name}")
                restarts.callback(after_start, self.project, sharer, self.printer)
                restarts.callback(engine.post, f"{sharer.path}/start")
            self.stop(Service(container.service, sharers, {}), None)
            engine.post(f"{container.path}/start")

    def stop(self, service: Service[Container], grace_seconds: int | None) -> None:
        def stop_one(container: Container) -> None:
            self._before_stop(container)
            with ignoring(NOT_FOUND):
                self.project.engine.post(f"{container.path}/stop", {"t": grace_seconds})

        in_parallel(stop_one, service.containers)

    def restart(self, container: Container, grace_seconds: int | None) -> None:
        self._before_stop(container)
        self.project.engine.post(f"{container.path}/restart", {"t": grace_seconds})
        after_start(self.project, container, self.printer)

    def remove(self, service: Service[Container], *, with_volumes: bool) -> None:
        def remove_one(container: Container) -> None:
            with ignoring(NOT_FOUND, CONFLICT):  # that of `run --rm` removes itself
                self.project.engine.delete(container.path, {"force": True, "v": with_volumes})

        in_parallel(remove_one, service.containers)

    def statuses(self, service: Service[Container]) -> list[Status]:
        statuses = []
        for container in service.containers:
            state = self.project.engine.get(f"{container.path}/json")["State"]
            health = state["Health"]["Status"] if "Health" in state else ""
            statuses.append(Status(container.name, state["Status"], state["ExitCode"], health))
        return statuses

    def subscribe(self) -> Iterator[None]:
        stream = self.project.events()

        def changes() -> Iterator[None]:
            for event in stream.documents():
                if not event["Action"].startswith("exec_"):
                    yield
            raise NoEngineError("its node has stopped")

        return changes()

    def _before_stop(self, container: Container) -> None:
        from sextant._tools.compose.engine.hooks import run_hooks

        if self._runs_pre_stop:
            with ignoring(NOT_FOUND, CONFLICT):  # it does not run
                run_hooks(self.project, container, "pre_stop", self.printer)


def after_start(project: Project, container: Container, printer: Printer | None = None) -> None:
    """Tell of the ports that are not as written, and run ``post_start``."""
    from sextant._tools.compose import ports
    from sextant._tools.compose.engine.hooks import run_hooks

    with ignoring(NOT_FOUND):  # that of `run --rm` may be gone already
        for warning in ports.warnings(container.service, project.engine.get(f"{container.path}/json")):
            project.output.warn(warning)
    run_hooks(project, container, "post_start", printer)


def services_of(containers: Iterable[Container]) -> list[Service[Container]]:
    """Group replicas by their service. Each one-off stands alone."""
    groups: dict[tuple[str, str], list[Container]] = {}
    for container in containers:
        groups.setdefault((container.service, container.id if container.is_one_off else ""), []).append(container)
    return [Service(name, group, _labelled_dependencies(group[-1])) for (name, _), group in groups.items()]


def _labelled_dependencies(container: Container) -> Dependencies:
    entries = (text.split(":") for text in container.labels.get(labels.DEPENDS_ON, "").split(",") if text)
    return {
        name: {"condition": condition, "restart": restart == "true", "required": True}
        for name, condition, restart in entries
    }
