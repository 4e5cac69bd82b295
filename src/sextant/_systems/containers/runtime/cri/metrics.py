"""CRI pod sandbox metrics: pod and container metrics with cAdvisor's names, for a kubelet that requests them."""

from collections.abc import Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cadvisor import (
    OWN_LABELS,
    Sample,
    is_counter,
    of_cgroup,
    of_disk,
    of_links,
    of_processes,
)
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.containers.runtime.pods.state import Container, Sandbox

__all__ = ["Sample", "descriptors", "of_disk", "of_group", "of_links", "render"]

_LABELS = ("container", "id", "image", "name", "namespace", "pod")


def descriptors() -> list[JSONObject]:
    return [
        {"name": f"container_{name}", "help": name.replace("_", " ").capitalize(), "labelKeys": [*_LABELS, *own]}
        for name, own in OWN_LABELS.items()
    ]


def render(samples: Iterable[Sample], sandbox: Sandbox, container: Container | None) -> list[JSONObject]:
    """Convert samples to CRI ``Metric`` messages, labelled for ``container``, or for the sandbox if that is None.

    They have no timestamp, because they are collected on demand.
    """
    labels = ["", sandbox.cgroup_parent, "", sandbox.id]
    if container is not None:
        image = container.config["image"].get("userSpecifiedImage") or container.image_id
        labels = [container.metadata["name"], container.cgroups_path, image, container.id]
        shares = ((container.config.get("linux") or {}).get("resources") or {}).get("cpuShares") or 1024
        samples = [*samples, ("spec_cpu_shares", shares)]
    labels += [sandbox.metadata.get("namespace", ""), sandbox.metadata["name"]]
    return [
        {
            "name": f"container_{name}",
            "metricType": "COUNTER" if is_counter(name) else "GAUGE",
            "labelValues": [*labels, *own],
            "value": {"value": value},
        }
        for name, value, *own in samples
    ]


def of_group(tree: CgroupTree, path: str) -> Iterator[Sample]:
    """Yield the samples of a cgroup and its processes, as whole numbers: CRI has no others."""
    for name, value, *own in (*of_cgroup(tree, path), *of_processes(tree.pids(path))):
        yield name, int(value), *own
