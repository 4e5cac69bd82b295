"""Creates and replaces containers, for ``up`` and ``run``. Upstream counterpart: Compose's ``reconciler``.

All checks, approvals, pulls and builds come first. Then every new container is created, under a temporary name if it
replaces another. Only then are the old ones stopped, so a setting that the engine refuses leaves the project running.
The exceptions have to make way first: the containers of a volume or network that is replaced, and ``dev``'s workloads.
"""

import contextlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from graphlib import TopologicalSorter

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.project_names import resource_name
from sextant._tools.compose import labels, ports
from sextant._tools.compose.configs.planning import plan_project
from sextant._tools.compose.configs.plans import Names, Place, ServicePlan
from sextant._tools.compose.convergence.adoption import adopt_volumes
from sextant._tools.compose.convergence.anonymous import add_anonymous_volumes, anonymous_volumes
from sextant._tools.compose.convergence.backend import EngineBackend
from sextant._tools.compose.convergence.images import Images
from sextant._tools.compose.convergence.names import with_suffix
from sextant._tools.compose.convergence.networks import Networks
from sextant._tools.compose.convergence.orphans import handle_orphans
from sextant._tools.compose.convergence.stopping import dependents_first, remove_containers, stop_containers
from sextant._tools.compose.convergence.volumes import Volumes
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, EngineError, ignoring
from sextant._tools.compose.engine.hooks import approved_digests, privileged_digests
from sextant._tools.compose.engine.project import Container, Project, list_containers
from sextant._tools.compose.engine.volumes import list_volumes, mounted
from sextant._tools.compose.errors import NoContainersError, RefusalError
from sextant._tools.compose.moves import forget_volumes, read_former_services
from sextant._tools.compose.steps.order import in_order
from sextant._tools.compose.threads import Background, in_parallel
from sextant._tools.project.workloads.volumes import holds_dependencies


@dataclass(slots=True)
class _Change:
    """What becomes of a service's containers. ``new`` has, by number, the container that each new one replaces."""

    kept: list[Container] = field(default_factory=list)
    surplus: list[Container] = field(default_factory=list)
    new: dict[int, Container | None] = field(default_factory=dict)

    @property
    def replaced(self) -> list[Container]:
        return list(filter(None, self.new.values()))

    @property
    def changes_first(self) -> bool:
        """Whether another container becomes the first replica, whose namespaces and volumes other services share."""
        if not self.kept:
            return bool(self.new)
        first_kept = min(one.number for one in self.kept)
        return any(number < first_kept for number in (*self.new, *(one.number for one in self.surplus)))


class Convergence:
    """Gives the services ``names`` their containers, as the ``creation`` says. It starts none."""

    def __init__(self, backend: EngineBackend, names: Sequence[str], creation: Creation) -> None:
        project = backend.project
        assert project.definition is not None, "a verb that creates has files"
        self._project = project
        self._definition = project.definition
        self._backend = backend
        self._creation = creation
        self._one_off = creation.one_off
        self._existing = project.containers(all=True, one_offs=True)
        self._lost_volumes = _lost_volumes(project, self._existing)
        is_placed = project.place and {one.service for one in self._existing if one.place} >= set(names)
        if self._lost_volumes or not is_placed:  # what has taken a volume may have taken the namespace too
            from sextant._tools.compose.convergence.cluster.records import reserve_names

            project.place = reserve_names(project)
            self._existing = project.containers(all=True, one_offs=True)  # a moved folder has only now got its record
        self._plan = plan_project(self._definition, _place(project, self._existing), names)
        self._images = Images(project, self._definition, self._plan.services, creation)
        self._networks = Networks(project, self._plan.networks)
        self._volumes = Volumes(project, self._plan.volumes)
        self._former_services = read_former_services(project)
        self._successors: dict[str, str] = {}
        """The IDs of the new containers, by those of the ones that they replace."""
        self._surplus_ids: set[str] = set()
        self._duplicates: set[tuple[str, int]] = set()
        """The services and numbers of the replicas of which each Compose has made a container."""

    def run(self) -> list[Container]:
        """Return the services' containers."""
        with self.running() as containers:
            return containers

    @contextlib.contextmanager
    def running(self) -> Iterator[list[Container]]:
        """Yield the services' containers. The images of earlier builds are removed while the block starts them."""
        containers = self._converge()
        removal = Background(self._images.remove_replaced)
        try:
            yield containers
        finally:
            removal.join()
        removal.result()

    def _converge(self) -> list[Container]:
        project = self._project
        self._networks.require_external()
        self._volumes.declare_external()
        # Scripts pass --yes for the approvals, so it deletes nothing.
        may_ask = not (self._creation.yes or self._creation.no_recreate or self._one_off)
        replaced_volumes = self._volumes.to_replace(may_ask=may_ask)
        users = {one.id: one for key in replaced_volumes for one in self._volumes.users(key)}
        self._existing = [one for one in self._existing if one.id not in users]
        self._prepare()
        changes = self._changes()
        self._surplus_ids = {one.id for change in changes.values() for one in change.surplus}
        surplus = (one for change in changes.values() for one in change.surplus)
        self._duplicates = {(one.service, one.number) for one in surplus if one.docker_folder}
        self._networks.create_missing()
        self._networks.require_replaceable()
        self._backend.end_workloads(self._creation.timeout)
        self._allow_any_port()
        remove_containers(project, list(users.values()), self._creation.timeout)
        for key in replaced_volumes:
            self._volumes.remove(key)
        self._volumes.create_missing()
        has_stopped = self._networks.replace_changed(self._creation.timeout)
        if self._creation.renew_anon_volumes:
            self._release_anonymous_volumes(changes)
        self._carry_over_volumes([key for key, change in changes.items() if change.new])
        self._create_all(changes)
        self._announce_again(changes)
        has_stopped |= self._retire(changes)
        handle_orphans(self._backend, self._creation.timeout, has_flag=self._creation.remove_orphans)
        self._networks.remove_renamed()
        if has_stopped or any(change.new for change in changes.values()):
            self._existing = project.containers(all=True, one_offs=True)
        adopt_volumes(project, mounted(self._existing) | set(self._volumes.names.values()))
        for container in self._existing:
            self._settle(container, is_chosen=container.service in changes)
        return [one for one in self._existing if one.service in changes and not one.is_one_off]

    # --- deciding -----------------------------------------------------------------------------------------------------

    def _prepare(self) -> None:
        """Get the approvals, external volumes and images of the services that may need new containers."""
        keys = [key for key, change in self._changes().items() if change.new or self._images.is_pending(key)]
        if keys := [*keys, *filter(None, [self._one_off])]:
            from sextant._tools.compose.convergence.approvals import approve_services

            self._require_storable(keys)
            approve_services(self._project, self._plan, keys)
            for warning in self._plan.warnings:
                self._project.output.warn(warning.text)
            self._volumes.check()
        self._images.provide()

    def _require_storable(self, services: Sequence[str]) -> None:
        for key in services:
            if self._plan.services[key].is_too_large:
                raise NoContainersError(f"the secrets and configs of {key} exceed what a container can hold")

    def _changes(self) -> dict[str, _Change]:
        services = {key: plan for key, plan in self._plan.services.items() if key != self._one_off}
        order = TopologicalSorter({key: services.keys() & plan.references for key, plan in services.items()})
        changes: dict[str, _Change] = {}
        for key in order.static_order():
            has_new_parent = any(changes[name].changes_first for name in _parents(services[key]) if name in changes)
            changes[key] = self._change(services[key], has_new_parent=has_new_parent)
        return changes

    def _change(self, plan: ServicePlan, *, has_new_parent: bool) -> _Change:
        if plan.replicas > 1 and "container_name" in plan.entry:
            raise RefusalError(f"service {plan.key} cannot have a 'container_name' and several replicas")
        creation = self._creation
        is_forced = creation.forces(plan.key)
        replicas = [one for one in self._existing if one.service == plan.key and not one.is_one_off]
        outdated = [one for one in replicas if is_forced or has_new_parent or self._has_diverged(plan, one)]
        keeps_scale = replicas and self._one_off and creation.no_recreate
        scale = len({one.number for one in replicas}) if keeps_scale else plan.replicas
        change = _Change()
        numbers = set[int]()
        for container in sorted(replicas, key=lambda one: (one in outdated, one.number, one.place is None)):
            if len(numbers) == scale or container.number in numbers:  # an interrupted `up` leaves two
                change.surplus.append(container)
                continue
            numbers.add(container.number)
            if container in outdated and not creation.no_recreate:
                change.new[container.number] = container
            else:
                change.kept.append(container)
        first = max(numbers, default=0) + 1
        change.new |= dict.fromkeys(range(first, first + scale - len(numbers)))
        return change

    def _renews_volumes(self, service: str) -> bool:
        """Whether ``--renew-anon-volumes`` means a service. It spares one that is only inherited from ``dev``."""
        is_requested = service in self._definition.requested.services
        return self._creation.renew_anon_volumes and self._creation.is_named(service) and is_requested

    def _has_diverged(self, plan: ServicePlan, container: Container) -> bool:
        summary = container.summary
        if container.labels[labels.CONFIG_HASH] != plan.hash or self._images.is_pending(plan.key):
            return True
        networks = {self._networks.names[key] for key in plan.networks}
        return (
            summary["ImageID"] != self._images.of(plan.key)["Id"]
            or not networks <= summary["NetworkSettings"]["Networks"].keys()
            or not self._volumes.are_mounted(plan.volumes, container)
            or self._has_lost_parent(plan, container)
            or bool(self._lost_volumes & (mounted([container]) - self._volumes.planned_names()))
        )

    def _has_lost_parent(self, plan: ServicePlan, container: Container) -> bool:
        """Whether a container whose namespaces or volumes it shares has been replaced without it."""
        if not (parents := _parents(plan)):
            return False
        shared = _shared(self._project.engine.get(f"{container.path}/json")["HostConfig"])
        return not parents <= {one.service for one in self._existing if any(one.id in text for text in shared)}

    # --- acting -------------------------------------------------------------------------------------------------------

    def body(self, service: str, number: int, one_off_name: str = "", *, uses_aliases: bool = True) -> JSONObject:
        """Return the body that creates a replica, or a one-off."""
        plan = self._plan.services[service]
        image = self._images.of(service)
        referred = {key: self._referred(key, plan) for key in plan.references}
        names = Names(self._networks.names, self._volumes.names, referred)
        body = plan.create_body(number, names, one_off_name, uses_aliases=uses_aliases)
        body["Image"] = self._images.references[service]
        former = self._former_services.get(service)
        if former and former.hostname and number == 1 and not one_off_name and _may_name_host(body):
            body["Hostname"] = former.hostname  # under which it may have stored its data
        body["Labels"][labels.IMAGE_ID] = image["Id"]
        is_preset = labels.PRIVILEGED_HOOKS in body["Labels"] | (image["Config"].get("Labels") or {})
        if (digests := privileged_digests(plan.hooks)) or is_preset:
            body["Labels"][labels.PRIVILEGED_HOOKS] = digests
        if plan.privileges:
            body["Labels"][labels.APPROVED_HOOKS] = approved_digests(plan.hooks)
        return body

    def create(self, body: JSONObject, name: str) -> str:
        created = self._project.engine.post("/containers/create", {"name": name}, body)
        for warning in created["Warnings"] or ():
            self._project.output.warn(f"service {body['Labels'][labels.SERVICE]}: {warning}")
        return str(created["Id"])

    def engine_name(self, name: str) -> str:
        """Return ``name``, with a suffix if a container outside the project has it."""
        others = self._project.others()
        return with_suffix(self._project, name) if any(one.engine_name == name for one in others) else name

    def _referred(self, service: str, referrer: ServicePlan) -> list[JSONObject]:
        """Return a service's containers to be. A link on the default bridge is resolved at once, and others later."""
        leaving = self._surplus_ids.union(list(self._successors))
        staying = (one for one in self._project.containers([service], all=True) if one.id not in leaving)
        return [one.summary | ({"Names": [self.engine_name(one.name)]} if referrer.networks else {}) for one in staying]

    def _release_anonymous_volumes(self, changes: dict[str, _Change]) -> None:
        from sextant._tools.compose.convergence.cluster.claims import renew_claims

        renewed = [key for key, change in changes.items() if change.new and self._renews_volumes(key)]
        old = [container for key in renewed for container in changes[key].replaced]
        names = {volume["Name"] for volume in anonymous_volumes(self._project, old)}
        leaving = {one.id for change in changes.values() for one in (*change.replaced, *change.surplus)}
        users = [one for one in list_containers(self._project.engine) if names & mounted([one])]
        if staying := [one.name for one in users if one.id not in leaving]:
            raise RefusalError(f"an anonymous volume cannot be renewed, as {staying[0]} uses it")
        dependents_first(self._project, users, self._remove_replaced)
        renew_claims(self._project, renewed, users)

    def _carry_over_volumes(self, services: list[str]) -> None:
        """Give the first containers of ``services`` the anonymous volumes that their workloads had until ``down``."""
        former = {key: one.volumes for key, one in self._former_services.items() if key in services and one.volumes}
        if not former:
            return
        from sextant._tools.compose.convergence.cluster.carrying import restore_claims

        kept = [key for key in former if not self._renews_volumes(key)]
        restore_claims(self._project, {name: uid for key in kept for name, uid in former[key].items()})
        forget_volumes(self._project, list(former))

    def _create_all(self, changes: dict[str, _Change]) -> None:
        if not (growing := {key: change.new for key, change in changes.items() if change.new}):
            return

        def create_service(key: str) -> None:
            in_parallel(lambda number: self._create_replica(key, number, growing[key][number]), growing[key])

        announcing = Background(lambda: self._announce({key: self._images.of(key)["Id"] for key in growing}))
        try:
            in_order({key: growing.keys() & self._definition.dependencies(key) for key in growing}, create_service)
            announcing.result()
        except Exception:
            announcing.join()
            for successor in self._successors.values():
                self._project.engine.delete(f"/containers/{successor}")
            raise

    def _announce_again(self, changes: dict[str, _Change]) -> None:
        """Restore the Kubernetes Services that were deleted while their containers stayed."""
        kept = {key: one for key, change in changes.items() if not change.new for one in change.kept if one.place}
        if not (kept and self._project.place):
            return
        name, namespace = self._project.place
        try:
            present = self._project.engine.get("/sextant/services", {"project": name, "namespace": namespace})
        except EngineError as error:
            self._project.output.warn(f"whether this project has its Kubernetes Services is not known: {error}")
            return
        if lost := {key: one.summary["ImageID"] for key, one in kept.items() if resource_name(key) not in present}:
            self._announce(lost)

    def _announce(self, image_ids: dict[str, str]) -> None:
        from sextant._tools.compose.convergence.cluster.services import announce

        announce(self._project, [self._plan.services[key] for key in image_ids], image_ids)

    def _create_replica(self, service: str, number: int, old: Container | None) -> None:
        plan = self._plan.services[service]
        output = self._project.output
        name = plan.container_name(number)
        output.event("Container", old.name if old else name, "Recreate" if old else "Creating")
        body = self.body(service, number)
        is_renewed = self._renews_volumes(service)
        add_anonymous_volumes(self._project, body, self._images.of(service), None if is_renewed else old)
        holder = old or next((one for one in self._existing if one.name == name), None)
        if old:
            body["Labels"][labels.REPLACE] = plan.entry.get("container_name") or f"{service}-{number}"
        # Another service may still have the name, as after a service with a `container_name` was renamed.
        created = self.create(body, f"{holder.id[:12]}_{name}" if holder else self.engine_name(name))
        if old:
            self._successors[old.id] = created
        else:
            output.event("Container", name, "Created")

    def _retire(self, changes: dict[str, _Change]) -> bool:
        """Remove what is replaced or surplus, and stop what has to start again. Return whether there was any."""
        project = self._project
        seconds = self._creation.timeout
        updated = {key for key, change in changes.items() if change.replaced}

        def must_restart(container: Container) -> bool:
            needs = self._definition.dependencies(container.service)
            gets_port = not (self._creation.no_start or self._creation.no_recreate) and ports.can_return(
                container.summary
            )
            had_duplicate = (container.service, container.number) in self._duplicates  # which has changed its files
            return gets_port or had_duplicate or any(needs[name].get("restart") for name in updated & needs.keys())

        def replace(container: Container) -> None:
            self._remove_replaced(container)
            self._remove_old_dependencies(container)
            project.output.event("Container", container.name, "Recreated")

        restarted = [one for change in changes.values() for one in change.kept if must_restart(one)]
        surplus = [one for change in changes.values() for one in change.surplus]
        stop_containers(project, restarted, seconds)
        remove_containers(project, surplus, seconds, runs_hooks=False)
        dependents_first(project, [one for change in changes.values() for one in change.replaced], replace)
        return bool(restarted or surplus or updated)

    def _remove_replaced(self, container: Container) -> None:
        with ignoring(NOT_FOUND):
            self._project.engine.post(f"{container.path}/stop", {"t": self._creation.timeout})
            self._project.engine.delete(container.path, {"force": True})

    def _remove_old_dependencies(self, replaced: Container) -> None:
        """Remove the volumes, such as ``node_modules``, that a container of a new build has not inherited."""
        names = {one.get("Name") for one in replaced.summary["Mounts"] if holds_dependencies(one["Destination"])}
        if names and self._definition.builder_of(replaced.service):
            for name in names & {volume["Name"] for volume in anonymous_volumes(self._project, [replaced])}:
                with ignoring(NOT_FOUND, CONFLICT):  # it is inherited
                    self._project.engine.delete(f"/volumes/{name}")

    def _allow_any_port(self) -> None:
        """Pass ``--any-port`` on to the existing containers, which need not be replaced for it."""
        if self._project.settings.any_port:
            for container in self._existing:
                if container.place and not ports.accepts_any(container.summary):
                    with ignoring(NOT_FOUND):
                        self._project.engine.post(f"{container.path}/update", {"anyPort": True}, body={})

    def _settle(self, container: Container, *, is_chosen: bool) -> None:
        """Give a container its final name and its present networks, also if an earlier command was interrupted."""
        with ignoring(NOT_FOUND, CONFLICT):  # it was an orphan, or one still has the name
            is_temporary = re.fullmatch(f"[0-9a-f]{{12}}_{re.escape(container.name)}", container.engine_name)
            had_duplicate = (container.service, container.number) in self._duplicates
            if is_temporary or (had_duplicate and container.engine_name != self.engine_name(container.name)):
                self._project.engine.post(f"{container.path}/rename", {"name": self.engine_name(container.name)})
            if not container.is_active:
                self._networks.reconnect(container)
        if is_chosen and container.state == "running" and not container.is_one_off:
            self._project.output.event("Container", container.name, "Running")


def _lost_volumes(project: Project, containers: Sequence[Container]) -> set[str]:
    """Return the volumes that stopped containers mount and the engine lacks, as after the restore of a snapshot."""
    names = mounted(one for one in containers if not one.is_active)
    return names - list_volumes(project).keys() if names else set()


def _may_name_host(body: JSONObject) -> bool:
    """Whether a container has no host name yet, and none from the machine or from another container."""
    host_config = body["HostConfig"]
    shares_network = host_config.get("NetworkMode", "").partition(":")[0] in ("host", "container")
    return not (body.get("Hostname") or shares_network or host_config.get("UTSMode"))


def _shared(host_config: JSONObject) -> list[str]:
    modes = (host_config.get(key) or "" for key in ("NetworkMode", "IpcMode", "PidMode"))
    return [*modes, *(host_config.get("VolumesFrom") or ())]


def _parents(plan: ServicePlan) -> set[str]:
    """Return the services whose namespaces or volumes a service shares."""
    return {text.split(":")[1] for text in _shared(plan.host_config) if text.startswith("service:")}


def _place(project: Project, existing: Sequence[Container]) -> Place:
    """Return where a project runs. Its ``existing`` containers remember an earlier ``--any-port``."""
    assert project.place is not None
    is_rootless = project.layout.keeper_lock.exists() and any(
        "rootless" in option for option in project.engine.get("/info")["SecurityOptions"] or ()
    )
    any_port = project.settings.any_port or any(ports.accepts_any(one.summary) for one in existing)
    return Place(*project.place, project.layout.root, is_rootless, project.settings.is_strict, any_port)
