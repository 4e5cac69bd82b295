"""A pod's total resource requests and limits, as LimitRanges and ResourceQuotas count them."""

from collections.abc import Mapping
from typing import Any

from sextant._shared.kube.apimachinery.quantity import Quantity

type ResourceList = dict[str, Quantity]


def parse_list(raw: Mapping[str, Any] | None) -> ResourceList:
    return {name: Quantity.parse(value) for name, value in (raw or {}).items()}


def container_resources(container: Mapping[str, Any], which: str) -> ResourceList:
    """Return a container's requests or limits; ``which`` is "requests" or "limits"."""
    return parse_list((container.get("resources") or {}).get(which))


def pod_resources(spec: Mapping[str, Any], which: str) -> ResourceList:
    """Return a pod's effective requests or limits: its own or else its containers', and the pod overhead."""
    total = containers_total(spec, which)
    total.update(parse_list((spec.get("resources") or {}).get(which)))
    overhead = parse_list(spec.get("overhead"))
    # A resource without a limit stays unlimited.
    _add(total, {name: amount for name, amount in overhead.items() if which == "requests" or total.get(name)})
    return total


def containers_total(spec: Mapping[str, Any], which: str) -> ResourceList:
    """Return the effective requests or limits of a pod's containers.

    This is the larger of the sum over all containers and the largest init step. Sidecars (restartable init containers)
    count towards everything that starts after them.
    """
    total: ResourceList = {}
    for container in spec.get("containers") or []:
        _add(total, container_resources(container, which))
    sidecars: ResourceList = {}
    peak: ResourceList = {}
    for container in spec.get("initContainers") or []:
        own = container_resources(container, which)
        if container.get("restartPolicy") == "Always":
            _add(total, own)
            _add(sidecars, own)
            _raise(peak, sidecars)
        else:
            step = dict(sidecars)
            _add(step, own)
            _raise(peak, step)
    _raise(total, peak)
    return total


def _add(total: ResourceList, more: ResourceList) -> None:
    for name, quantity in more.items():
        total[name] = total[name] + quantity if name in total else quantity


def _raise(total: ResourceList, floor: ResourceList) -> None:
    for name, quantity in floor.items():
        if name not in total or total[name] < quantity:
            total[name] = quantity
