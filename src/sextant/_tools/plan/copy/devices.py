"""Whether the copy can allocate devices as the source would."""

import msgspec

from sextant._shared.kube.client.resources import (
    DEVICECLASSES,
    NODES,
    RESOURCECLAIMS,
    RESOURCECLAIMTEMPLATES,
    RESOURCESLICES,
)
from sextant._systems.kubernetes.scheduler.config.file import NamedPlugin, PluginSet, ProfileConfig
from sextant._systems.kubernetes.scheduler.device_needs import PLUGIN_NAME
from sextant._tools.plan.model import Snapshot


def can_allocate(snapshot: Snapshot) -> bool:
    """Whether the snapshot has the nodes, devices, classes and claims, in the version that the scheduler reads."""
    if RESOURCESLICES not in snapshot.served:
        return False
    return all(
        snapshot.has_seen(resource, namespace)
        for resource in (NODES, RESOURCESLICES, DEVICECLASSES, RESOURCECLAIMS, RESOURCECLAIMTEMPLATES)
        for namespace in snapshot.namespaces or ("",)
    )


def allocation_gap(snapshot: Snapshot) -> str:
    """Return why a pod with resource claims that starts in the copy might not start in the source, or ""."""
    if not can_allocate(snapshot):
        return "nodes or the objects of resource.k8s.io/v1 could not be read: its claims are assumed to be met"
    if snapshot.namespaces is not None:
        return "the claims of other namespaces were not read: its devices may be in use"
    return ""


def without_devices(profile: ProfileConfig) -> ProfileConfig:
    """Disable DynamicResources at every extension point, so that resource claims count as met."""
    devices = NamedPlugin(PLUGIN_NAME)
    plugins = dict(profile.plugins)
    plugins.setdefault("multiPoint", PluginSet())
    for point, given in plugins.items():
        enabled = tuple(plugin for plugin in given.enabled if plugin.name != devices.name)
        plugins[point] = PluginSet(enabled, (*given.disabled, devices))
    return msgspec.structs.replace(profile, plugins=plugins)
