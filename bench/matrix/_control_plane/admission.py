"""Each admission plug-in, on a request that it handles: with one of what configures it, and with many."""

import base64
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any

import orjson

from bench._machine import CLOCK
from bench.matrix._control_plane import objects
from bench.matrix._control_plane.kinds import usual_objects
from bench.matrix._control_plane.objects import new, pod
from bench.matrix._control_plane.servers import Plane, Row, Step, group_of, serving_tls
from bench.matrix._runner import Group, sized
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Request, Response

COVERED_BY = {
    "NamespaceLifecycle": "verb/create",
    "DefaultTolerationSeconds": "verb/create",
    "TaintNodesByCondition": "kind/Node/usual",
    "StorageObjectInUseProtection": "kind/PersistentVolumeClaim/usual",
    "CertificateRequester": "kind/CertificateSigningRequest/usual",
    "SignerPermission": "subresource/approval",
    "PodResizeValidator": "subresource/resize",
    "NodeDeclaredFeatureValidator": "subresource/resize",
    "ExpressionChecks": "kind/ValidatingAdmissionPolicy/long",
    "DeviceChecks": "kind/ResourceClaim/usual",
    "CustomResourceDefinition": "verb/create/custom-resource",
    "NodeRestriction": "authorizer/Node/many",
    "RBACEscalation": "authorizer/RBAC/escalation",
    **dict.fromkeys(
        ("AlwaysPullImages", "DenyServiceExternalIPs", "NamespaceAutoProvision", "PodNodeSelector"),
        "admission/optional",
    ),
    "OwnerReferencesPermissionEnforcement": "admission/optional",
}
"""The plug-ins that no objects configure, each with a row in which it runs."""
WITHOUT_ROW = {"DenyPrivileged": "the original lacks it", "PodGroupProtection": "its kind is off by default"}
_OPTIONAL = [name for name, row in COVERED_BY.items() if row == "admission/optional"]
_CACHES_SECONDS = 1.5
"""The original's plug-ins read their configuration from informers, and compile policies once a second."""

Send = Callable[[Plane, int], Awaitable[Any]]


def _dry_run(obj: JSONObject) -> Send:
    """A dry run passes admission, and stores nothing that would change the later steps."""
    return lambda plane, _: plane.post(obj, "?dryRun=All")


@dataclass(frozen=True, slots=True)
class _Case:
    """``configure`` returns the objects with a number, of which those with 0 concern the request."""

    configure: Callable[[int], Iterable[JSONObject]]
    request: Send = _dry_run(pod("web"))  # noqa: RUF009 - a function
    many: int = 200


def _rule(number: int) -> JSONObject:
    group, resource = ("", "pods") if number == 0 else (f"g{number}.example", "things")
    return {"operations": ["CREATE", "UPDATE"], "apiGroups": [group], "apiVersions": ["*"], "resources": [resource]}


def _policy(
    kind: str, spec: JSONObject, bound: JSONObject, number: int, *, is_for_pods: bool = False
) -> list[JSONObject]:
    name, rules = f"policy-{number}", {"resourceRules": [_rule(0 if is_for_pods else number)]}
    binding = new(f"{kind}Binding", name, spec={"policyName": name, **bound})
    return [new(kind, name, spec={"matchConstraints": rules, **spec}), binding]


_VALIDATING = partial(
    _policy,
    "ValidatingAdmissionPolicy",
    {"validations": [{"expression": "object.spec.containers.all(c, c.image.startsWith('registry.example/'))"}]},
    {"validationActions": ["Deny"]},
)
_LABELLING = {"expression": "Object{metadata: Object.metadata{labels: {'team': 'shop'}}}"}
_MUTATING = partial(
    _policy,
    "MutatingAdmissionPolicy",
    {
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": _LABELLING}],
    },
    {},
)


def _default_class(kind: str, annotation: str, number: int, **fields: Any) -> list[JSONObject]:
    return [new(kind, f"class-{number}", {"annotations": {annotation: str(number == 0).lower()}}, **fields)]


def _quota(number: int) -> list[JSONObject]:
    hard = {"pods": "1M", "requests.cpu": "1M"} if number == 0 else {f"count/things.g{number}.example": "5"}
    return [
        new("ResourceQuota", f"q{number}", spec={"hard": hard}, status={"hard": hard, "used": dict.fromkeys(hard, "0")})
    ]


def _resizable(number: int) -> list[JSONObject]:
    storage_class = new("StorageClass", f"class-{number}", provisioner="csi.example.com", allowVolumeExpansion=True)
    bound = objects.claim("data", storageClassName="class-0", volumeName="data") | {"status": {"phase": "Bound"}}
    return [storage_class, *([bound] if number == 0 else [])]


async def _bind(plane: Plane, number: int) -> Any:
    await plane.create(created := pod(f"web-{number}"))
    target = {"kind": "Node", "name": "node-0"}
    await plane.send("POST", f"{plane.path(created)}/binding", new("Binding", f"web-{number}", target=target))
    return (await plane.send("GET", plane.path(created)))["metadata"]["labels"]


_LIMITS = {"limits": [{"type": "Container", "max": {"cpu": "2"}, "default": {"cpu": "1"}}]}
_CASES = {
    "LimitRanger": _Case(lambda number: [new("LimitRange", f"limits-{number}", spec=_LIMITS)], many=20),
    "ServiceAccount": _Case(lambda number: [new("ServiceAccount", f"robot-{number}")]),
    "Priority": _Case(lambda n: [new("PriorityClass", f"class-{n}", value=n, globalDefault=n == 0)]),
    "RuntimeClass": _Case(
        lambda number: [new("RuntimeClass", f"class-{number}", handler="crun", overhead={"podFixed": {"cpu": "1m"}})],
        _dry_run(pod("web", runtimeClassName="class-0")),
    ),
    "DefaultStorageClass": _Case(
        partial(_default_class, "StorageClass", "storageclass.kubernetes.io/is-default-class", provisioner="a.example"),
        _dry_run(objects.claim("data")),
    ),
    "DefaultIngressClass": _Case(
        partial(
            _default_class, "IngressClass", "ingressclass.kubernetes.io/is-default-class", spec={"controller": "a.b/c"}
        ),
        _dry_run(new("Ingress", "web", spec={"defaultBackend": usual_objects()["Ingress"]["spec"]["defaultBackend"]})),
    ),
    "PersistentVolumeClaimResize": _Case(
        _resizable,
        lambda plane, n: plane.merge(
            objects.claim("data"), {"spec": {"resources": {"requests": {"storage": f"{n + 2}Gi"}}}}
        ),
    ),
    "PodTopologyLabels": _Case(lambda number: [objects.node(f"node-{number}")], _bind),
    "ResourceQuota": _Case(_quota, lambda plane, number: plane.create(pod(f"web-{number}")), many=50),
    "ValidatingAdmissionPolicy": _Case(_VALIDATING),
    "ValidatingAdmissionPolicy/matching": _Case(partial(_VALIDATING, is_for_pods=True), many=40),
    "MutatingAdmissionPolicy": _Case(_MUTATING),
}


async def _configured(case: _Case, count: int, plane: Plane) -> Step:
    await plane.given(*(obj for number in range(plane.count(count)) for obj in case.configure(number)))
    await CLOCK.sleep(_CACHES_SECONDS)
    return partial(case.request, plane)


async def _allow(request: Request) -> Response:
    review = orjson.loads(await request.body(1 << 24))
    response = {"uid": review.pop("request")["uid"], "allowed": True}
    if request.path == "/Mutating":
        patch = orjson.dumps([{"op": "add", "path": "/metadata/labels/team", "value": "shop"}])
        response |= {"patchType": "JSONPatch", "patch": base64.b64encode(patch).decode()}
    return Response(200, [("content-type", "application/json")], orjson.dumps(review | {"response": response}))


async def _webhooks(manner: str, count: int, plane: Plane) -> Step:
    url, authority = await plane.cleanup.enter_async_context(serving_tls(plane.directory, _allow))
    client = {"url": f"{url}/{manner}", "caBundle": base64.b64encode(authority).decode()}
    hook = {"name": "a.example.com", "clientConfig": client, "sideEffects": "None", "admissionReviewVersions": ["v1"]}

    def configure(number: int) -> list[JSONObject]:
        return [new(f"{manner}WebhookConfiguration", f"hook-{number}", webhooks=[hook | {"rules": [_rule(number)]}])]

    return await _configured(_Case(configure), count, plane)


async def _pod_security(plane: Plane) -> Step:
    levels = {
        f"pod-security.kubernetes.io/{mode}": level for mode, level in (("enforce", "baseline"), ("warn", "restricted"))
    }
    await plane.merge(new("Namespace", plane.namespace), {"metadata": {"labels": levels}})
    return await _configured(_Case(lambda _: ()), 0, plane)


def groups() -> list[Group]:
    rows: dict[str, Row] = {"admission/PodSecurity/pod": _pod_security}
    for name, case in _CASES.items():
        for size, count in (("one", 1), ("many", sized(case.many * 10) // 10)):
            rows[f"admission/{name}/{size}"] = partial(_configured, case, count)
    for manner in ("Mutating", "Validating"):
        for size, count in (("one", 1), ("many", sized(2000) // 10)):
            rows[f"admission/{manner}AdmissionWebhook/{size}"] = partial(_webhooks, manner, count)
    optional = {"admission/optional": partial(_configured, _Case(lambda _: ()), 0)}
    return [group_of(rows), group_of(optional, lambda _: [f"--enable-admission-plugins={','.join(_OPTIONAL)}"])]
