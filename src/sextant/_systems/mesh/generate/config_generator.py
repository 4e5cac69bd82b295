"""A workload's xDS snapshot: the generated resources, after EnvoyFilters and Python patches."""

from collections.abc import Iterable, Sequence
from typing import Final

from sextant._systems.mesh.generate import envoyfilters
from sextant._systems.mesh.generate.clusters import outbound_clusters, outbound_endpoints
from sextant._systems.mesh.generate.dns import dns_listeners
from sextant._systems.mesh.generate.gateways import gateway_resources
from sextant._systems.mesh.generate.inbound import inbound_clusters, inbound_listeners
from sextant._systems.mesh.generate.outbound import outbound_listeners, outbound_routes
from sextant._systems.mesh.generate.proxyless import proxyless_resources
from sextant._systems.mesh.generate.readiness import with_expected_counts
from sextant._systems.mesh.generate.secrets import user_secrets
from sextant._systems.mesh.generate.telemetry import collector_clusters
from sextant._systems.mesh.generate.wasm_plugins import pending_extensions, with_plugins
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.policies import own_ports
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.sidecar_scope import scope_of
from sextant._systems.mesh.model.workloads import PROXYLESS, ROUTER, SIDECAR, Workload
from sextant._systems.mesh.xds.documents import document_of, resource, resource_from
from sextant._systems.mesh.xds.resources import (
    CLUSTER,
    ENDPOINTS,
    EXTENSION,
    LISTENER,
    ROUTES,
    RUNTIME,
    SECRET,
    Collection,
    Resource,
    Snapshot,
    shared_collection,
)

_HOOKS: Final = {CLUSTER: "cluster", LISTENER: "listener", ROUTES: "route"}


@derived
def snapshot_for(world: World, workload: Workload, patches: tuple[Patch, ...]) -> Snapshot:
    """Generate a workload's complete xDS snapshot, except for its own identity certificate."""
    snapshot = {
        type_url: _collection(world, workload, type_url, patches)
        for type_url in (CLUSTER, LISTENER, ROUTES, SECRET, EXTENSION, RUNTIME)
    }
    if workload.is_injected:
        counts = (len(snapshot[type_url].resources) for type_url in (CLUSTER, LISTENER))
        snapshot[RUNTIME] = with_expected_counts(world, snapshot[RUNTIME], *counts)
    return snapshot | {
        ENDPOINTS: _collection(world, workload if patches else scope_of(world, workload), ENDPOINTS, patches)
    }


def _generated(world: World, workload: Workload, type_url: str) -> Sequence[Resource]:
    scope = scope_of(world, workload)
    if type_url == CLUSTER:
        return [
            *outbound_clusters(world, scope),
            *collector_clusters(world, scope),
            *(inbound_clusters(world, workload) if workload.type == SIDECAR else ()),
        ]
    if type_url == ENDPOINTS:
        return outbound_endpoints(world, scope)
    if type_url == SECRET:
        return user_secrets(world, workload)
    if workload.type != SIDECAR:
        generate = gateway_resources if workload.type == ROUTER else proxyless_resources
        return [resource for resource in generate(world, workload) if resource.type_url == type_url]
    if type_url == LISTENER:
        return [*inbound_listeners(world, workload), *outbound_listeners(world, scope)]
    return outbound_routes(world, scope) if type_url == ROUTES else ()


@derived
def filtered(world: World, workload: Workload, type_url: str) -> tuple[Sequence[Resource], set[tuple[Config, int]]]:
    """Generate a workload's xDS resources of one type and apply the EnvoyFilters.

    Also returns the patches that had an effect, as (EnvoyFilter, patch index) pairs.
    """
    found = with_plugins(world, workload, type_url, _generated(world, workload, type_url))
    if workload.type == PROXYLESS or type_url in (ENDPOINTS, SECRET):
        return found, set()
    if not (refs := envoyfilters.patches_for(world, workload)):
        return found, set()
    config = envoyfilters.merged(world, refs)
    results = _apply_filter(world, workload, config, found)
    added = envoyfilters.additions(world, config, workload.type, type_url)
    used = {refs[index] for _, indexes in results for index in indexes}
    return [*(resource for left, _ in results for resource in left), *added], used


def _apply_filter(
    world: World, workload: Workload, config: Config, originals: Iterable[Resource]
) -> list[tuple[Sequence[Resource], frozenset[int]]]:
    own = tuple((service.hostname, port.number, target) for service, port, target in own_ports(world, workload))
    return [
        envoyfilters.patched(
            world, config, workload.type, resource, own if resource.name.startswith(("inbound|", "http.")) else ()
        )
        for resource in originals
    ]


def filters_behind(world: World, workload: Workload, served: Resource) -> set[str]:
    """Return the origins of the EnvoyFilters that add or change one of a workload's xDS resources.

    If the resource cannot be traced, as when a patch has renamed it, that is all the workload's EnvoyFilters.
    """
    refs = envoyfilters.patches_for(world, workload)
    if not refs or workload.type == PROXYLESS or served.type_url in (ENDPOINTS, SECRET):
        return set()
    generated = with_plugins(world, workload, served.type_url, _generated(world, workload, served.type_url))
    if originals := [original for original in generated if original.name == served.name]:
        results = _apply_filter(world, workload, envoyfilters.merged(world, refs), originals)
        return {refs[index][0].origin for _, indexes in results for index in indexes}
    adding = {
        config.origin
        for config, _ in refs
        for added in envoyfilters.additions(world, config, workload.type, served.type_url)
        if added.name == served.name
    }
    return adding or {config.origin for config, _ in refs}


@derived
def _collection(world: World, workload: Workload, type_url: str, patches: tuple[Patch, ...]) -> Collection:
    found, _ = filtered(world, workload, type_url)
    for patch in patches:
        if (hook := _HOOKS.get(type_url)) and getattr(type(patch), hook) is not getattr(Patch, hook):
            found = [_patched(world, workload, patch, resource) for resource in found]
        found = [*(resource for resource in _added(world, workload, patch) if resource.type_url == type_url), *found]
    if type_url == LISTENER and workload.type == SIDECAR:
        # not patched: Istio has no such listener, and what suits those for TCP would make Envoy reject it
        found = [*found, *dns_listeners(world, scope_of(world, workload))]
    withheld = pending_extensions(world, workload) if type_url == EXTENSION else frozenset()
    return shared_collection(Collection({resource.name: resource for resource in reversed(found)}, withheld))


@derived
def _added(_world: World, workload: Workload, patch: Patch) -> Sequence[Resource]:
    return [resource_from(resource) for resource in patch.resources(workload)]


@derived
def _patched(_world: World, workload: Workload, patch: Patch, original: Resource) -> Resource:
    document = document_of(original)
    routes = (route for host in document.get("virtual_hosts", ()) for route in host.get("routes", ()))
    for part in routes if original.type_url == ROUTES else [document]:
        getattr(patch, _HOOKS[original.type_url])(workload, part)
    return resource(original.kind, document)
