"""LimitRanger: applies a LimitRange's default requests and limits, and enforces its bounds."""

from collections.abc import Iterator
from typing import Any

from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import ResourceList, container_resources, parse_list, pod_resources
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

ANNOTATION = "kubernetes.io/limit-ranger"


class LimitRanger(BasePlugin):
    name = "LimitRanger"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "pods") or request.new is None:
            return
        for limit_range in await self._live.list("", "limitranges", request.namespace):
            _set_defaults(request.new, limit_range)

    async def validate(self, request: AdmissionRequest) -> None:
        if request.new is None or not self._is_subject(request):
            return
        for limit_range in await self._live.list("", "limitranges", request.namespace):
            problems = list(_violations(request.new, limit_range))
            if problems:
                text = problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]"
                raise status.forbidden(request.group_resource, request.name, text)

    def _is_subject(self, request: AdmissionRequest) -> bool:
        if request.old is not None and meta.deletion_timestamp(request.old):
            return False  # its finalizers must come off, whatever the bounds are by now
        if request.concerns("", "persistentvolumeclaims"):
            return request.operation in {CREATE, UPDATE}
        return request.concerns("", "pods", subresource="" if request.operation == CREATE else "resize")


def _items(limit_range: dict[str, Any], type_: str) -> Iterator[dict[str, Any]]:
    return (item for item in (limit_range.get("spec") or {}).get("limits") or [] if item.get("type") == type_)


def _set_defaults(pod: dict[str, Any], limit_range: dict[str, Any]) -> None:
    spec = pod.get("spec") or {}
    told: list[str] = []
    for item in _items(limit_range, "Container"):
        for kind in ("initContainers", "containers"):
            for container in spec.get(kind) or []:
                label = "init container" if kind == "initContainers" else "container"
                told += _fill(container, item, label)
    if told:
        annotations = pod["metadata"].setdefault("annotations", {})
        annotations[ANNOTATION] = f"LimitRanger plugin set: {'; '.join(told)}"


def _fill(container: dict[str, Any], item: dict[str, Any], label: str) -> list[str]:
    told = []
    for which, defaults in (("requests", item.get("defaultRequest")), ("limits", item.get("default"))):
        own = (container.get("resources") or {}).get(which) or {}
        missing = {name: value for name, value in (defaults or {}).items() if name not in own}
        if missing:
            container.setdefault("resources", {})[which] = {**own, **missing}
            word = which.removesuffix("s")
            told.append(f"{', '.join(sorted(missing))} {word} for {label} {container.get('name', '')}")
    return told


def _violations(obj: dict[str, Any], limit_range: dict[str, Any]) -> Iterator[str]:
    spec = obj.get("spec") or {}
    if obj.get("kind") == "PersistentVolumeClaim":
        for item in _items(limit_range, "PersistentVolumeClaim"):
            requests = parse_list((spec.get("resources") or {}).get("requests"))
            yield from _compare_claim(item, requests)
        return
    for item in _items(limit_range, "Container"):
        for container in [*(spec.get("containers") or []), *(spec.get("initContainers") or [])]:
            yield from _compare(
                item, container_resources(container, "requests"), container_resources(container, "limits")
            )
    for item in _items(limit_range, "Pod"):
        yield from _compare(item, pod_resources(spec, "requests"), pod_resources(spec, "limits"))


def _compare(item: dict[str, Any], requests: ResourceList, limits: ResourceList) -> Iterator[str]:
    type_ = item["type"]
    for name, minimum in sorted(parse_list(item.get("min")).items()):
        yield from _minimum(type_, name, minimum, requests, limits)
    for name, maximum in sorted(parse_list(item.get("max")).items()):
        yield from _maximum(type_, name, maximum, requests, limits)
    for name, ratio in sorted(parse_list(item.get("maxLimitRequestRatio")).items()):
        yield from _ratio(type_, name, ratio, requests, limits)


def _compare_claim(item: dict[str, Any], requests: ResourceList) -> Iterator[str]:
    """Yield a message for each min or max bound of a LimitRange item that a PersistentVolumeClaim's requests break."""
    for name, minimum in sorted(parse_list(item.get("min")).items()):
        yield from _minimum(item["type"], name, minimum, requests, {})
    for name, maximum in sorted(parse_list(item.get("max")).items()):
        prefix = f"maximum {name} usage per {item['type']} is {maximum}"
        if name not in requests:
            yield f"{prefix}.  No request is specified"
        elif maximum < requests[name]:
            yield f"{prefix}, but request is {requests[name]}"


def _minimum(type_: str, name: str, minimum: Quantity, requests: ResourceList, limits: ResourceList) -> Iterator[str]:
    prefix = f"minimum {name} usage per {type_} is {minimum}"
    if name not in requests:
        yield f"{prefix}.  No request is specified"
    elif requests[name] < minimum:
        yield f"{prefix}, but request is {requests[name]}"
    elif name in limits and limits[name] < minimum:
        yield f"{prefix}, but limit is {limits[name]}"


def _maximum(type_: str, name: str, maximum: Quantity, requests: ResourceList, limits: ResourceList) -> Iterator[str]:
    prefix = f"maximum {name} usage per {type_} is {maximum}"
    if name not in limits:
        yield f"{prefix}.  No limit is specified"
    elif maximum < limits[name]:
        yield f"{prefix}, but limit is {limits[name]}"
    elif name in requests and maximum < requests[name]:
        yield f"{prefix}, but request is {requests[name]}"


def _ratio(type_: str, name: str, ratio: Quantity, requests: ResourceList, limits: ResourceList) -> Iterator[str]:
    request, limit = requests.get(name), limits.get(name)
    prefix = f"{name} max limit to request ratio per {type_} is {ratio}"
    if request is None or request.is_zero:
        yield f"{prefix}, but no request is specified or request is 0"
    elif limit is None or limit.is_zero:
        yield f"{prefix}, but no limit is specified or limit is 0"
    elif limit.milli_value() * 1000 > ratio.milli_value() * request.milli_value():
        yield f"{prefix}, but provided ratio is {limit.as_float() / request.as_float():f}"
