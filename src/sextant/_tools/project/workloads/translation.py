"""Makes the Kubernetes objects and builds of a Compose project, service by service.

Each service is first translated into Docker's model, as for a container. The modules beside this one then take the
fields that they can express (see ``service``). What also depends on a service's image or node is kept in
``ImageDependentSettings``, and ``completion`` adds it once the image is built or pulled.

The objects of a deployed project are hashed, so any change of the result recreates its containers.
"""

import copy
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import projects
from sextant._shared.kube.kinds.docker_annotations import OWN_NETWORK
from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.compose_file.schema import NETWORK_KEYS, SERVICE_KEYS
from sextant._tools.project.containers.demands import Unmet, holds_anyway
from sextant._tools.project.containers.model import ENDPOINTS
from sextant._tools.project.containers.port_addresses import narrowed_ports_warnings
from sextant._tools.project.containers.protections import network_labels, shared_keys
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.project import FRONT_ENDS, Source, resource_name
from sextant._tools.project.workloads import docker_view, lifecycle, network, volumes
from sextant._tools.project.workloads.builds import take_source
from sextant._tools.project.workloads.health import add_health_probes, take_healthcheck
from sextant._tools.project.workloads.isolation import network_policies, refusal_of_workload
from sextant._tools.project.workloads.mounts import Mounter
from sextant._tools.project.workloads.process import describe_process
from sextant._tools.project.workloads.service import Service, take_keys_without_work

_HTTP_PORT = 80
_MTU = "com.docker.network.driver.mtu"
_INIT_SCRIPTS = "/docker-entrypoint-initdb.d"
_DATA_PATH = re.compile(r"data|/var/lib/|/bitnami|log|storage|cache", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class ImageDependentSettings:
    """Settings of a service that need its image's config, such as HEALTHCHECK and VOLUME, or that need its node.

    ``source`` names the build whose image it runs; else it runs ``image``. The names of its anonymous volumes begin
    with ``volume_prefix``. The ``gateway_names`` shall lead to the machine. ``volumes_from`` has the workloads whose
    images' volumes it gets too, each with whether they are read-only.
    """

    source: str
    image: str
    volume_prefix: str
    healthcheck: JSONObject
    is_health_awaited: bool
    gateway_names: list[str]
    volumes_from: Mapping[str, bool]
    may_pull: bool
    has_restart_policy: bool
    refusal: str = ""
    """Why it must not be deployed, if it would lack a protection."""


@dataclass(slots=True)
class Translation:
    """The Kubernetes objects and the builds that a Compose project amounts to.

    ``env_files`` are all the files that it depends on.

    ``deferred`` has an entry for each workload, by its name.
    """

    sources: list[Source] = field(default_factory=list)
    objects: list[JSONObject] = field(default_factory=list)
    env_files: list[Path] = field(default_factory=list)
    warnings: list[ComposeWarning] = field(default_factory=list)
    deferred: dict[str, ImageDependentSettings] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    """What is done although the files do not ask for it."""
    external_claims: set[str] = field(default_factory=set)
    """The names of the claims of ``external`` volumes, which are used whoever has made them."""
    name: str = ""
    """Compose's name of the project."""
    files: list[Path] = field(default_factory=list)
    """The Compose files that were read."""
    shared_claims: set[str] = field(default_factory=set)
    """The names of the claims that other projects may use too: those of ``external`` volumes, and of named ones."""
    namespace_labels: dict[str, str] = field(default_factory=dict)
    """What its namespace needs to be on its networks."""
    unmet: list[Unmet] = field(default_factory=list)
    """What its services demand and cannot get. None of those may be deployed."""
    external_networks: dict[str, list[str]] = field(default_factory=dict)
    """The names of the ``external`` networks of each workload."""

    @property
    def pulled_images(self) -> list[str]:
        """The images that are pulled."""
        return sorted({one.image for one in self.deferred.values() if not one.source})

    @property
    def unpullable_images(self) -> set[str]:
        """Those of ``pulled_images`` that no service allows to be pulled."""
        return set(self.pulled_images) - {one.image for one in self.deferred.values() if one.may_pull}


def translate_model(
    model: Model, boundary: Boundary = UNBOUNDED, *, is_local: bool = True, honours_all_build_keys: bool = False
) -> Translation:
    """Translate a Compose project, whose files and folders must lie within ``boundary``.

    Unless it is for the local cluster, the objects use nothing of this machine and nothing that only Sextant has.
    ``honours_all_build_keys`` is for ``compose``, which takes only the sources and the objects' names.
    """
    file = next((file for file in model.files if file.suffix in (".yaml", ".yml")), Path("compose.yaml"))
    translator = _Translator(model, boundary, is_local=is_local, honours_all_build_keys=honours_all_build_keys)
    try:
        result = translator.run()
    except DevError as error:
        raise DevError(f"{file}: {error}") from error
    own = [warning.in_file(file.name) for warning in dict.fromkeys(result.warnings)]
    result.warnings = [*model.warnings, *own]
    return result


class _Translator:
    def __init__(self, model: Model, boundary: Boundary, *, is_local: bool, honours_all_build_keys: bool) -> None:
        self._model, self._boundary, self._is_local = model, boundary, is_local
        files = [file for file in dict.fromkeys(model.files) if file.suffix in (".yaml", ".yml") and file.is_file()]
        self._result = Translation(name=model.document["name"], files=files)
        self._honours_all_build_keys = honours_all_build_keys
        self._mounter = Mounter(model, boundary, self._result.warnings, is_local=is_local)
        self._result.external_claims = self._mounter.external_claims
        self._declared = sorted(map(self._service, model.document["services"]), key=_main_first)
        self._has_docker_view = is_local and docker_view.is_wanted(self._declared, boundary)

    def run(self) -> Translation:
        result, services = self._result, self._services()
        self._take_sources(services)
        aliases = network.take_aliases(services, is_local=self._is_local)
        for key, service in services.items():
            self._add_objects(service, services, aliases[key])
            take_keys_without_work(service.model, service.unread)
            service.settle_unread(service.unread)
            self._settle_networks(service)
        result.sources = [self._with_bind_mounts(source, services) for source in result.sources]
        result.objects += self._mounter.objects
        shared = (self._model.document["volumes"][key] for key in shared_keys(self._model.document, "volumes"))
        result.shared_claims = {volumes.object_name(definition["name"]) for definition in shared}
        if self._is_local:
            result.objects += network_policies(self._model.document, services)
            result.warnings += narrowed_ports_warnings(
                {key: one.model for key, one in services.items()}, "'sextant dev --docker'"
            )
        result.env_files = list(dict.fromkeys([*self._model.files, *self._mounter.files]))
        return result

    def _settle_networks(self, service: Service) -> None:
        """Refuse or warn of the keys of a service's networks that NetworkPolicies do not express."""
        for key in service.model.get(ENDPOINTS, ()):
            unread = dict(self._model.document["networks"][key])
            name = unread.pop("name")
            unread.pop("internal", None)  # a service that has no other network is refused
            if self._is_local and unread.pop("external", False):
                self._result.external_networks.setdefault(service.name, []).append(name)
            options = dict(unread.get("driver_opts", {}))
            if options.pop(_MTU, None):
                service.warn(f"ignoring the mtu of the network {key}", "networks")
            unread["driver_opts"] = {name: value for name, value in options.items() if not holds_anyway(name, value)}
            service.settle_unread(unread, f"networks.{key}.", NETWORK_KEYS)

    def _service(self, key: str) -> Service:
        entries = self._model.document["services"]
        dependencies = (entry.get("depends_on", {}) for entry in entries.values())
        awaited = frozenset(needs[key]["condition"] for needs in dependencies if key in needs)
        unread = copy.deepcopy(entries[key])
        result = self._result
        name = resource_name(key)
        return Service(
            key,
            name,
            unread,
            result.warnings,
            awaited=awaited,
            honours_all_build_keys=self._honours_all_build_keys,
            unmet=result.unmet,
        )

    def _services(self) -> dict[str, Service]:
        """Return the services that run, by key. The one that a browser should open comes first."""
        warnings = self._result.warnings
        for key, profiles in self._model.inactive_services.items():
            warnings.append(ComposeWarning(f"service {key} is left out: --profile {next(iter(profiles), '*')} adds it"))
        services: dict[str, Service] = {}
        for service in self._declared:
            if "provider" in service.unread:
                service.refuse(f"provider: {SERVICE_KEYS['provider'].refused}", "provider")
            elif any(other.name == service.name for other in services.values()):
                raise DevError(f"two services would both be called {service.name}: rename one")
            else:
                services[service.key] = service
        return services

    def _take_sources(self, services: Mapping[str, Service]) -> None:
        """Give each built service its source. Those that agree in their build and bind mounts share one."""
        builds: list[tuple[object, str]] = []
        by_image = {}
        for service in services.values():
            if "build" not in service.unread:
                continue
            source = take_source(service, self._boundary, self._model)
            binds = [mount.entry for mount in service.model.get("HostConfig.Mounts", ()) if mount.get("Type") == "bind"]
            identity = replace(source, name=""), binds
            service.source = next((name for other, name in builds if other == identity), service.name)
            if service.source == service.name:
                builds.append((identity, service.name))
                self._result.sources.append(source)
            if image := service.take("image"):
                by_image[image.removesuffix(":latest")] = service.source
            by_image.setdefault(f"{self._model.document['name']}-{service.key}", service.source)
        for service in services.values():
            if not service.source:  # it may run the image that another service builds
                service.source = by_image.get(service.unread["image"].removesuffix(":latest"), "")

    def _with_bind_mounts(self, source: Source, services: Mapping[str, Service]) -> Source:
        """Add the bind mounts of the source's own service and, without a target, what other containers write in it."""
        own = next(self._mounter.bind_mounts[key] for key, service in services.items() if service.name == source.name)
        others = set()
        for key in (key for key, service in services.items() if not service.source):
            for path, target in self._mounter.bind_mounts[key]:
                is_written_in_source = path in self._mounter.written and source.directory in path.parents
                if not is_written_in_source or path.is_file():
                    continue
                others.add(path)
                gets_edits = bool(source.watch) or any(path.is_relative_to(folder) for folder, _ in own)
                holds_data = bool(_DATA_PATH.search(target)) or target == _INIT_SCRIPTS
                if not (gets_edits or holds_data):
                    services[key].warn(
                        f"edits in {path} do not reach {source.name}, unless this mount is read-only", "volumes"
                    )
        return replace(source, bind_mounts=(*own, *((path, "") for path in sorted(others))))

    def _describe_container(self, service: Service, image: str, replicas: int) -> tuple[network.Ports, list[str]]:
        """Give a service its pod template, still without mounts. Return its ports, and its names for the machine."""
        ports = network.take_ports(service)
        keeps_running = replicas > 0 and not lifecycle.is_one_off(service)
        if not keeps_running:
            if replicas and (ports.published or ports.published_udp):
                service.refuse("ports: a Job publishes none", "ports")
            ports = network.Ports({}, ())
        deployment = workloads.generate_workload(service.name, _probed_port(service, ports))[0]
        service.template = deployment["spec"]["template"]
        service.container["image"] = service.source or image
        describe_process(service, is_local=self._is_local)
        gateway_names = network.take_host_settings(service, is_single=replicas == 1)
        if gateway_names and not self._is_local:
            service.refuse(
                f"extra_hosts {', '.join(gateway_names)}: host-gateway needs the local cluster", "extra_hosts"
            )
        has_ports = bool(service.container.get("ports") or ports.published_udp)
        if service.pod.get("hostNetwork") and has_ports:
            service.warn("ignoring ports and expose, as it listens on the machine's own network", "ports", "expose")
            ports = network.Ports({}, ())
            service.container.pop("ports", None)
            service.container.pop("readinessProbe", None)
        return ports, gateway_names

    def _add_objects(self, service: Service, services: Mapping[str, Service], aliases: list[str]) -> None:
        result = self._result
        image = service.take("image", "")
        replicas = lifecycle.take_replicas(service)
        ports, gateway_names = self._describe_container(service, image, replicas)
        self._mounter.mount_all(service, replicas)
        has_restart_policy = lifecycle.has_restart_policy(service)
        workload = lifecycle.take_workload(service, services, replicas, is_local=self._is_local)
        if not service.source and result.sources:  # `image: nginx` is not the build of a service called nginx
            workload["metadata"]["annotations"][workloads.PULLED_ANNOTATION] = "true"
        if self._is_local:
            workload["metadata"]["annotations"] |= self._compose_names(service) | self._view_of(service, ports)
        healthcheck = take_healthcheck(service)
        is_awaited = "service_healthy" in service.awaited
        add_health_probes(service.container, healthcheck, {}, is_awaited=is_awaited)
        volumes_from = volumes.volumes_from(service.key, self._model.document["services"])
        result.deferred[service.name] = ImageDependentSettings(
            service.source,
            image,
            f"{self._model.document['name']}-{service.key}",
            healthcheck,
            is_awaited,
            gateway_names,
            {services[key].name: read_only for key, read_only in volumes_from.items() if key in services},
            may_pull=service.container["imagePullPolicy"] != "Never",
            has_restart_policy=has_restart_policy,
            refusal=refusal_of_workload(self._model.document, service.key, service.model),
        )
        own, *synonyms = network.cluster_services(service, ports, aliases, is_local=self._is_local)
        if self._is_local:
            workloads.section(own, "metadata", "annotations").update(_announcement(workload))
        result.objects += [workload, own, *synonyms]
        result.objects += network.load_balancers(service, ports)
        if self._is_local:
            self._join_networks(service, own)

    def _join_networks(self, service: Service, address: JSONObject) -> None:
        document = self._model.document
        keys = set(service.model.get(ENDPOINTS, ()))
        shared = network_labels(document, keys & shared_keys(document, "networks"))
        labels = network_labels(document, keys, OWN_NETWORK) | shared
        workloads.section(address, "metadata", "labels").update(labels)
        self._result.namespace_labels |= labels

    def _view_of(self, service: Service, ports: network.Ports) -> dict[str, str]:
        return docker_view.take_description(service, self._model.document, ports) if self._has_docker_view else {}

    def _compose_names(self, service: Service) -> dict[str, str]:
        names = {projects.SERVICE_ANNOTATION: service.key, projects.COMPOSE_PROJECT_ANNOTATION: self._result.name}
        if container_name := self._model.document["services"][service.key].get("container_name"):
            names[projects.CONTAINER_NAME_ANNOTATION] = container_name
        return names


def _probed_port(service: Service, ports: network.Ports) -> int | None:
    """Return the port that tells whether a service is ready."""
    if ports.published:
        return next(iter(ports.published.values()))
    # A pulled image's `expose` is often out of date, as Docker does nothing with it.
    return ports.tcp[0] if service.source and ports.tcp else None


def _announcement(workload: JSONObject) -> dict[str, str]:
    """Return the annotations by which ``why`` knows a service whose workload waits for its dependencies."""
    keys = (projects.SERVICE_ANNOTATION, projects.COMPOSE_PROJECT_ANNOTATION, projects.DEPENDS_ON_ANNOTATION)
    return {key: workload["metadata"]["annotations"][key] for key in keys}


def _main_first(service: Service) -> tuple[bool, ...]:
    """Return a sort key that puts the main service first: one that publishes a port, is a web server and is built."""
    ports = [port.get("Port") for port in service.model.get("HostConfig.PortBindings", ())]
    is_web_server = service.name in FRONT_ENDS or _HTTP_PORT in ports
    return not ports, not is_web_server, "build" not in service.unread
