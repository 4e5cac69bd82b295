"""References between the parts of a merged Compose project: the implicit ones, and the checks that all are valid."""

import graphlib
from collections import Counter
from collections.abc import Collection, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.compose_file.shapes import Location

_RESOURCE_KINDS = ("networks", "volumes", "secrets", "configs", "models")
_SYNONYMS = {
    "cpus": ("limits", "cpus"),
    "mem_limit": ("limits", "memory"),
    "mem_reservation": ("reservations", "memory"),
    "pids_limit": ("limits", "pids"),
}


def add_implicit_references(service: JSONObject) -> None:
    """Attach a service to the default network, and make it depend on those whose links or namespaces it uses."""
    if not service.keys() & {"networks", "network_mode", "provider"}:
        service["networks"] = {"default": None}
    shared = [service.get(key, "") for key in ("network_mode", "ipc", "pid", "uts")]
    restarting = [link.partition(":")[0] for link in service.get("links", ())]
    restarting += [mode.removeprefix("service:") for mode in shared if mode.startswith("service:")]
    volumes_from = [
        entry.partition(":")[0] for entry in service.get("volumes_from", ()) if not entry.startswith("container:")
    ]
    for names, extra in ((restarting, {"restart": True}), (volumes_from, {})):
        for name in names:
            dependency = {"condition": "service_started", "required": True, **extra}
            service.setdefault("depends_on", {}).setdefault(name, dependency)


def used_resources(project: JSONObject, locations: dict[str, Location]) -> JSONObject:
    """Return the networks, volumes, secrets, configs and models that services use, by kind, each with its name."""
    used: JSONObject = {}
    for name, service in project["services"].items():
        for kind, key in _resource_references(service):
            if key not in project.get(kind, ()) and (kind, key) != ("networks", "default"):
                raise (locations[name] / kind).error(f"{key!r} is not defined under the top-level key {kind!r}")
            resource = project.get(kind, {}).get(key) or {}
            if kind in ("secrets", "configs") and not resource.keys() & {"file", "environment", "content", "external"}:
                raise (locations[name] / kind).error(f"{key!r} is defined without a source, such as 'file'")
            used.setdefault(kind, {})[key] = _with_defaults(project, kind, key)
    return {kind: used[kind] for kind in _RESOURCE_KINDS if kind in used and kind != "models"}


def used_ai_models(project: JSONObject) -> list[str]:
    keys = {key for service in project["services"].values() for key in service.get("models", ())}
    entries = (project["models"][key] or {} for key in sorted(keys))
    return [entry["model"] for entry in entries if "model" in entry]


def declared_resources(project: JSONObject, used: JSONObject) -> JSONObject:
    """Return the ``used`` resources and the others that the project declares."""
    return {
        kind: {key: _with_defaults(project, kind, key) for key in (*used.get(kind, ()), *project.get(kind, ()))}
        for kind in _RESOURCE_KINDS
        if (kind in used or project.get(kind)) and kind != "models"
    }


def _with_defaults(project: JSONObject, kind: str, key: str) -> JSONObject:
    resource: JSONObject = project.get(kind, {}).get(key) or {}
    return {"name": _default_name(project, key, resource)} | ({"ipam": {}} if kind == "networks" else {}) | resource


def _default_name(project: JSONObject, key: str, resource: JSONObject) -> str:
    return key if resource.get("external") else f"{project['name']}_{key}"


def add_implied_resources(project: JSONObject) -> None:
    """Add the default network, implicit dependencies and the names of resources to a project with its variables."""
    for service in filter(None, (project.get("services") or {}).values()):
        given = {key: value for key, value in service.items() if value is not None}
        add_implicit_references(given)
        service.update(given)
        if "default" in given.get("networks", ()):
            project["networks"] = {"default": None} | (project.get("networks") or {})
    for kind in ("networks", "volumes", "secrets", "configs"):
        for key, written in (project.get(kind) or {}).items():
            resource = project[kind][key] = written or {}
            resource.setdefault("name", _default_name(project, key, resource))


def without_unused_resources(document: JSONObject) -> JSONObject:
    """Return a model's document with only the resources that the services which are left in it use."""
    used = {pair for service in document["services"].values() for pair in _resource_references(service)}
    parts = document | {
        kind: {key: entry for key, entry in document.get(kind, {}).items() if (kind, key) in used}
        for kind in _RESOURCE_KINDS
    }
    return {name: part for name, part in parts.items() if part}


def _resource_references(service: JSONObject) -> Iterator[tuple[str, str]]:
    yield from ((kind, key) for kind in ("networks", "models") for key in service.get(kind, ()))
    for mount in service.get("volumes", ()):
        if mount["type"] == "volume" and "source" in mount:
            yield "volumes", mount["source"]
    yield from ((kind, mount.get("source", "")) for kind in ("secrets", "configs") for mount in service.get(kind, ()))
    yield from (("secrets", mount.get("source", "")) for mount in service.get("build", {}).get("secrets", ()))


def check_services(
    services: JSONObject, inactive: Collection[str], locations: dict[str, Location], *, is_partial: bool = False
) -> None:
    """Refuse services that contradict themselves, depend on absent services, or depend on each other in a cycle."""
    container_names = Counter(service.get("container_name") for service in services.values())
    for name, service in services.items():
        for problem in (*_contradictions(service), *_missing_services(service, services, inactive)):
            raise locations[name].error(problem)
        if not is_partial and "container_name" in service and container_names[service["container_name"]] > 1:
            raise locations[name].error(f"another service also has the container_name {service['container_name']!r}")
    try:
        graphlib.TopologicalSorter(
            {name: service.get("depends_on", ()) for name, service in services.items()}
        ).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]
        raise (locations[cycle[0]] / "depends_on").error(f"dependency cycle: {' -> '.join(cycle)}") from None


def _missing_services(service: JSONObject, services: JSONObject, inactive: Collection[str]) -> Iterator[str]:
    for name, dependency in service.get("depends_on", {}).items():
        if name in inactive and dependency["required"]:
            yield f"depends on the service {name!r}, whose profile is not active"
        elif name not in services and name not in inactive:
            yield f"depends on the undefined service {name!r}"
    for context in service.get("build", {}).get("additional_contexts", {}).values():
        if context.startswith("service:") and "build" not in services.get(context.removeprefix("service:"), ()):
            yield f"the additional context {context!r} is not a service with a 'build'"


def _contradictions(service: JSONObject) -> Iterator[str]:
    deploy = service.get("deploy", {})
    if not service.keys() & {"build", "image", "provider"}:
        yield "has neither 'build' nor 'image'"
    if "network_mode" in service and "networks" in service:
        yield "cannot have both 'network_mode' and 'networks'"
    platforms = service.get("build", {}).get("platforms")
    if platforms and service.get("platform", platforms[0]) not in platforms:
        yield "'build.platforms' must include its 'platform'"
    replicas = service.get("scale", deploy.get("replicas", 1))
    if deploy.get("replicas", replicas) != replicas:
        yield "'scale' and 'deploy.replicas' differ"
    if replicas > 1 and "container_name" in service:
        yield "cannot have a 'container_name' and several replicas"
    for key, (group, resource) in _SYNONYMS.items():
        amounts = deploy.get("resources", {}).get(group)
        if key in service and amounts is not None and amounts.get(resource) != service[key]:
            yield f"{key!r} and 'deploy.resources.{group}.{resource}' differ"
    for rule in service.get("develop", {}).get("watch", ()):
        if "path" not in rule or (rule["action"].startswith("sync") and "target" not in rule):
            yield "a rule in 'develop.watch' needs a 'path', and a 'target' if it syncs"
    targets = [entry.partition(":")[0] for entry in service.get("tmpfs", ())]
    targets += [mount["target"] for mount in service.get("volumes", ())]
    yield from (f"mounts {target} more than once" for target, count in Counter(targets).items() if count > 1)
