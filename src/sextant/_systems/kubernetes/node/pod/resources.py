"""Requests and limits of whole pods. No I/O. Upstream counterpart: ``component-helpers/resource``."""

from collections.abc import Iterable, Mapping

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.node.pod.spec import is_sidecar

type Amounts = dict[str, int]


def amount(resource: str, text: str | float) -> int:
    """Parse a quantity: CPU in millicores, other resources rounded up to whole units."""
    quantity = Quantity.parse(text)
    return quantity.milli_value() if resource == "cpu" else quantity.value()


def pod_amounts(spec: JSONMapping, which: str) -> Amounts:
    """Return a pod's effective resources; ``which`` is "requests" or "limits".

    That is the larger of the sum of containers and sidecars, and any init container plus the sidecars before it. A
    limit exists only if every container, including init containers, has one.
    """
    apps = [_stated(container, which) for container in spec["containers"]]
    side: list[Amounts] = []
    peak: Amounts = {}
    for init in spec.get("initContainers") or ():
        stated = _stated(init, which)
        peak = _maximum(peak, _sum([*side, stated]))
        if is_sidecar(init):
            side.append(stated)
    total = _sum([*apps, *side])
    if which == "limits":
        everyone = [*apps, *(_stated(init, which) for init in spec.get("initContainers") or ())]
        total = {name: value for name, value in total.items() if all(container.get(name) for container in everyone)}
        peak = {name: value for name, value in peak.items() if name in total}
    total = _maximum(total, peak)
    pod_level = (spec.get("resources") or {}).get(which) or {}
    total |= {name: amount(name, text) for name, text in pod_level.items()}
    overhead = {name: amount(name, text) for name, text in (spec.get("overhead") or {}).items()}
    return _sum([total, {name: value for name, value in overhead.items() if which == "requests" or name in total}])


def _stated(container: JSONMapping, which: str) -> Amounts:
    stated = (container.get("resources") or {}).get(which) or {}
    return {name: amount(name, text) for name, text in stated.items()}


def _sum(parts: Iterable[Mapping[str, int]]) -> Amounts:
    total: Amounts = {}
    for part in parts:
        for name, value in part.items():
            total[name] = total.get(name, 0) + value
    return total


def _maximum(left: Mapping[str, int], right: Mapping[str, int]) -> Amounts:
    return {name: max(left.get(name, 0), right.get(name, 0)) for name in {**left, **right}}
