"""Translates the model of a Compose project, service by service."""

import copy
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._project.compose_file.loading import Model
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant._project.sources.boundary import UNBOUNDED, Boundary
from sextant._project.sources.project import FRONT_ENDS, Source, resource_name
from sextant._project.workloads import docker_view, lifecycle, network, volumes
from sextant._project.workloads.builds import take_source
from sextant._project.workloads.health import add_health_probes
from sextant._project.workloads.isolation import (
    internal_policy,
    is_internal,
    network_labels,
    network_policies,
    refusal_of_workload,
    shared_keys,
)
from sextant._project.workloads.mounts import MissingMount, Mounter
from sextant._project.workloads.process import describe_process
from sextant._project.workloads.service import Service, unread_keys
from sextant.api import _projects
from sextant.api.docker_annotations import OWN_NETWORK
from sextant.foundation.jsonio import JSONObject

_HTTP_PORT = 80
_INIT_SCRIPTS = "/docker-entrypoint-initdb.d"
_DATA_PATH = re.compile(r"data|/var/lib/|/bitnami|log|storage|cache", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Deferred:
    """What of a service can be translated only once its image and its node are known.

    ``source`` names the build whose image it runs; else it runs ``image``. The names of its anonymous volumes begin
    with ``volume_prefix``. The ``gateway_names`` shall lead to the machine. ``lenders`` are the workloads whose
    images' volumes it shares, each with whether they are read-only.
    """

    source: str
    image: str
    volume_prefix: str
    healthcheck: JSONObject
    is_health_awaited: bool
    gateway_names: list[str]
    lenders: Mapping[str, bool]
    may_pull: bool
    has_restart_policy: bool
    is_internal: bool = False
    refusal: str = ""
    """Why it must not be deployed, if it would lack a protection."""
    has_stop_grace_period: bool = False


@dataclass(slots=True)
class Translation:
    """What a Compose project amounts to. ``env_files`` are all the files that it depends on.

    ``deferred`` has an entry for each workload, by its name.
    """

    sources: list[Source] = field(default_factory=list)
    objects: list[JSONObject] = field(default_factory=list)
    env_files: list[Path] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    deferred: dict[str, Deferred] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    """What is done although the files do not ask for it."""
    external_claims: set[str] = field(default_factory=set)
    """The names of the claims of ``external`` volumes, which are used whoever has made them."""
    name: str = ""
    """Compose's name of the project."""
    files: list[Path] = field(default_factory=list)
    """The Compose files that were read."""
    is_exact: bool = False
    is_shared: bool = False
    """Whether it has a volume that other projects may use too."""
    namespace_labels: dict[str, str] = field(default_factory=dict)
    """What its namespace needs to be on its networks."""
    missing_mounts: list[MissingMount] = field(default_factory=list)

    @property
    def pulled_images(self) -> list[str]:
        """The images that are pulled."""
        return sorted({one.image for one in self.deferred.values() if not one.source})

    @property
    def builds_with_default_stop_time(self) -> list[str]:
        """The names of the built services without a ``stop_grace_period``."""
        return [name for name, one in self.deferred.items() if one.source and not one.has_stop_grace_period]

    @property
    def unpullable_images(self) -> set[str]:
        """Those of ``pulled_images`` that no service allows to be pulled."""
        return set(self.pulled_images) - {one.image for one in self.deferred.values() if one.may_pull}


def translate_model(
    model: Model, boundary: Boundary = UNBOUNDED, *, is_local: bool = True, is_exact: bool = False
) -> Translation:
    """Translate a Compose project, whose files and folders must lie within ``boundary``.

    Unless it is for the local cluster, the objects use nothing of this machine and nothing that only Sextant has.
    There, ``is_exact`` leaves out what ``dev`` adds to Compose: probes of ports, and restarts that nothing asks for.
    """
    file = next((file for file in model.files if file.suffix in (".yaml", ".yml")), Path("compose.yaml"))
    translator = _Translator(model, boundary, is_local=is_local, is_exact=is_exact and is_local)
    try:
        result = translator.run()
    except DevError as error:
        raise DevError(f"{file}: {error}") from error
    result.warnings = [*model.warnings, *(f"{file.name}: {text}" for text in dict.fromkeys(result.warnings))]
    return result


class _Translator:
    def __init__(self, model: Model, boundary: Boundary, *, is_local: bool, is_exact: bool) -> None:
        self._model, self._boundary, self._is_local = model, boundary, is_local
        files = [file for file in dict.fromkeys(model.files) if file.suffix in (".yaml", ".yml") and file.is_file()]
        self._result = Translation(name=model.document["name"], files=files, is_exact=is_exact)
        self._mounter = Mounter(model, boundary, self._result.warnings, is_local=is_local)
        self._result.external_claims = self._mounter.external_claims
        self._has_docker_view = is_local and docker_view.is_wanted(model.document, boundary)

    def run(self) -> Translation:
        result, services = self._result, self._services()
        self._take_sources(services)
        aliases = network.take_aliases(services, is_local=self._is_local)
        for key, service in services.items():
            self._add_objects(service, services, aliases[key])
            service.take("label_file")  # it is part of the labels
            service.take("profiles")
            if service.is_exact:  # `compose up` and `logs` read it themselves
                service.take("attach")
            service.warn_of_unread(service.unread)
        for key, definition in self._model.document.get("networks", {}).items():
            ignored = {name: value for name, value in definition.items() if name != "name" and value != "bridge"}
            ignored.pop("internal", None)
            if self._is_local:
                ignored.pop("external", None)
            if keys := list(unread_keys(ignored)):
                hint = ": the cluster chooses the addresses, so call services by name" if ignored.get("ipam") else ""
                result.warnings.append(f"network {key}: ignoring {', '.join(keys)}{hint}")
        result.sources = [self._with_bind_mounts(source, services) for source in result.sources]
        result.objects += self._mounter.objects
        result.missing_mounts = self._mounter.missing
        result.is_shared = bool(shared_keys(self._model.document, "volumes"))
        if self._is_local:
            result.objects += network_policies(self._model.document, services, is_exact=result.is_exact)
        if any(one.is_internal for one in result.deferred.values()):
            result.objects.append(internal_policy(result.name))
        result.env_files = list(dict.fromkeys([*self._model.files, *self._mounter.files]))
        return result

    def _services(self) -> dict[str, Service]:
        """Return the services that run, by key. The one that a browser should open comes first."""
        entries, warnings = self._model.document["services"], self._result.warnings
        for key, profiles in self._model.inactive_services.items():
            warnings.append(f"service {key} is left out: --profile {next(iter(profiles), '*')} adds it")
        dependencies = [pair for entry in entries.values() for pair in entry.get("depends_on", {}).items()]
        services: dict[str, Service] = {}
        for key, entry in sorted(entries.items(), key=_main_first):
            if "provider" in entry:
                warnings.append(f"service {key} is left out, as it has a provider")
                continue
            name = resource_name(key)
            if any(other.name == name for other in services.values()):
                raise DevError(f"two services would both be called {name}: rename one")
            awaited = frozenset(dependency["condition"] for target, dependency in dependencies if target == key)
            services[key] = Service(
                key, name, copy.deepcopy(entry), warnings, awaited=awaited, is_exact=self._result.is_exact
            )
        return services

    def _take_sources(self, services: Mapping[str, Service]) -> None:
        """Give each built service its source. Those that agree in their build and bind mounts share one."""
        sources: list[tuple[object, str]] = []
        by_image = {}
        for service in (service for service in services.values() if "build" in service.unread):
            source = take_source(service, self._boundary, self._model)
            binds = [mount for mount in service.unread.get("volumes", ()) if mount["type"] == "bind"]
            identity = replace(source, name=""), binds
            service.source = next((name for other, name in sources if other == identity), service.name)
            if service.source == service.name:
                sources.append((identity, service.name))
                self._result.sources.append(source)
            if image := service.take("image"):
                by_image[image.removesuffix(":latest")] = service.source
            by_image.setdefault(f"{self._model.document['name']}-{service.key}", service.source)
        for service in services.values():
            service.source = service.source or by_image.get(service.unread["image"].removesuffix(":latest"), "")

    def _with_bind_mounts(self, source: Source, services: Mapping[str, Service]) -> Source:
        """Add the bind mounts of the source's own service and, without a target, what other containers write in it."""
        own = next(self._mounter.bind_mounts[key] for key, service in services.items() if service.name == source.name)
        others = set()
        for key in (key for key, service in services.items() if not service.source):
            for path, target in self._mounter.bind_mounts[key]:
                if path not in self._mounter.written or source.directory not in path.parents or path.is_file():
                    continue
                others.add(path)
                is_seen = any(path.is_relative_to(folder) for folder, _ in own)
                if not (source.watch or is_seen or _DATA_PATH.search(target) or target == _INIT_SCRIPTS):
                    services[key].warn(f"edits in {path} do not reach {source.name}, unless this mount is read-only")
        return replace(source, bind_mounts=(*own, *((path, "") for path in sorted(others))))

    def _add_objects(self, service: Service, services: Mapping[str, Service], aliases: list[str]) -> None:
        result, image, replicas = self._result, service.take("image", ""), lifecycle.take_replicas(service)
        ports = network.take_ports(service)
        if ports.listed and (lifecycle.is_one_off(service) or not replicas):
            service.warn("ignoring ports and expose, as it does not keep running")
            ports = network.Ports({}, ())
        # `expose` is often out of date, as Docker does nothing with it.
        probed = next(iter(ports.published.values() or (ports.tcp if service.source else ())), None)
        service.template = workloads.generate_workload(service.name, probed)[0]["spec"]["template"]
        service.container["image"] = service.source or image
        describe_process(service, is_local=self._is_local)
        gateway_names = network.take_host_settings(service, is_single=replicas == 1)
        if service.pod.get("hostNetwork") and (service.container.pop("ports", None) or ports.published_udp):
            service.warn("ignoring ports and expose, as it listens on the machine's own network")
            ports = network.Ports({}, ())
            service.container.pop("readinessProbe", None)
        if service.is_exact:
            service.container.pop("readinessProbe", None)
        self._mounter.mount_all(service, replicas)
        has_restart_policy = lifecycle.has_restart_policy(service)
        workload = lifecycle.take_workload(service, services, replicas, is_local=self._is_local)
        if not service.source and result.sources:  # `image: nginx` is not the build of a service called nginx
            workload["metadata"]["annotations"][workloads.PULLED_ANNOTATION] = "true"
        if self._is_local:
            workload["metadata"]["annotations"] |= self._compose_names(service) | self._view_of(service, ports)
        healthcheck = service.take("healthcheck", {})
        is_awaited = service.is_exact or "service_healthy" in service.awaited  # by `ps` and `up --wait`
        add_health_probes(service.container, healthcheck, {}, is_awaited=is_awaited)
        lenders = volumes.lenders_of(service.key, self._model.document["services"])
        result.deferred[service.name] = Deferred(
            service.source,
            image,
            f"{self._model.document['name']}-{service.key}",
            healthcheck,
            is_awaited,
            gateway_names,
            {services[key].name: read_only for key, read_only in lenders.items() if key in services},
            may_pull=service.container["imagePullPolicy"] != "Never",
            has_restart_policy=has_restart_policy,
            is_internal=is_internal(self._model.document, service.key),
            refusal=refusal_of_workload(self._model.document, service.key),
            has_stop_grace_period="stop_grace_period" in self._model.document["services"][service.key],
        )
        own, *synonyms = network.cluster_services(service, ports, aliases, is_local=self._is_local)
        if self._is_local:
            workloads.section(own, "metadata", "annotations").update(_announcement(service, workload))
        result.objects += [workload, own, *synonyms]
        result.objects += network.load_balancers(service, ports)
        if self._is_local:
            self._join_networks(service, own)

    def _join_networks(self, service: Service, address: JSONObject) -> None:
        document = self._model.document
        keys = set(document["services"][service.key].get("networks", ()))
        shared = network_labels(document, keys & shared_keys(document, "networks"))
        labels = network_labels(document, keys, OWN_NETWORK) | shared
        workloads.section(address, "metadata", "labels").update(labels)
        self._result.namespace_labels |= labels
        if service.is_exact:
            workloads.section(service.template, "metadata", "labels").update(shared)

    def _view_of(self, service: Service, ports: network.Ports) -> dict[str, str]:
        return docker_view.take_description(service, self._model.document, ports) if self._has_docker_view else {}

    def _compose_names(self, service: Service) -> dict[str, str]:
        names = {_projects.SERVICE_ANNOTATION: service.key, _projects.COMPOSE_PROJECT_ANNOTATION: self._result.name}
        if container_name := self._model.document["services"][service.key].get("container_name"):
            names[_projects.CONTAINER_NAME_ANNOTATION] = container_name
        return names


def _announcement(service: Service, workload: JSONObject) -> dict[str, str]:
    """Return the annotations by which ``why`` knows a service whose workload waits for its dependencies."""
    keys = (_projects.SERVICE_ANNOTATION, _projects.COMPOSE_PROJECT_ANNOTATION, _projects.DEPENDS_ON_ANNOTATION)
    repeated = {key: workload["metadata"]["annotations"][key] for key in keys}
    return repeated | ({_projects.EXACT_ANNOTATION: "true"} if service.is_exact else {})


def _main_first(item: tuple[str, JSONObject]) -> tuple[bool, ...]:
    key, entry = item
    targets = [port["target"] for port in entry.get("ports", ())]
    return not targets, resource_name(key) not in FRONT_ENDS and _HTTP_PORT not in targets, "build" not in entry
