"""The mesh's admission webhooks: sidecar injection for pods that opt in, and validation of Istio resources."""

import asyncio
import base64
from typing import Final

import orjson

from sextant.client.lookup import find
from sextant.client.resources import ResourceType
from sextant.client.rest import RestClient
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.mesh.inject.pods import (
    INJECT,
    NAMESPACE_LABEL,
    REVISION,
    InjectionConfig,
    idle_annotations,
    inject,
    injection_inputs,
)
from sextant.mesh.kubernetes.objects import FIELD_MANAGER, manifest
from sextant.mesh.model.kinds import ISTIO_KINDS
from sextant.mesh.model.push_context import World
from sextant.mesh.sources.files import configs_of
from sextant.mesh.validation.checks import problems
from sextant.mesh.validation.unsupported import warnings
from sextant.wire.http.messages import Request, Response
from sextant.wire.http.pages import not_found, text_page

MAX_REVIEW_BYTES: Final = 6 << 20
"""The size limit of an AdmissionReview.

As in istiod, it is twice the API server's limit, since a review holds the new and the old object.
"""
_MUTATING, _VALIDATING = (
    ResourceType("admissionregistration.k8s.io", "v1", f"{kind.lower()}s", kind, namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)


async def review(world: World, installation: InjectionConfig, request: Request) -> Response:
    """Answer an AdmissionReview at ``/inject`` or ``/validate``, off the event loop."""
    hook = request.path.strip("/").partition("/")[0]
    if hook not in ("inject", "validate"):
        return not_found()
    body = await request.body(MAX_REVIEW_BYTES)
    return await asyncio.to_thread(_answer, injection_inputs(world), installation, hook, body)


def _answer(world: World, installation: InjectionConfig, hook: str, body: bytes) -> Response:
    try:
        document = orjson.loads(body)
        asked = document["request"]
        verdict = _injection(world, installation, asked) if hook == "inject" else _validation(asked)
    except SextantError as error:
        verdict = _denial(str(error))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        return text_page(400, f"could not decode the AdmissionReview: {error!r}\n")
    except RecursionError:
        return text_page(400, "the AdmissionReview is nested too deeply\n")
    answer = {
        "apiVersion": document.get("apiVersion"),
        "kind": "AdmissionReview",
        "response": {"uid": asked.get("uid"), **verdict},
    }
    return Response(200, [("content-type", "application/json")], orjson.dumps(answer))


def _denial(message: str) -> JSONObject:
    return {"allowed": False, "status": {"code": 400, "message": message}}


def _injection(world: World, installation: InjectionConfig, asked: JSONMapping) -> JSONObject:
    pod = inject(world, installation, asked["object"], asked.get("namespace", "default"))
    if pod is asked["object"]:
        return {"allowed": True}
    patch = [{"op": "add", "path": f"/{key}", "value": pod[key]} for key in ("metadata", "spec")]
    return {
        "allowed": True,
        "patchType": "JSONPatch",
        "patch": base64.b64encode(orjson.dumps(patch)).decode(),
        "warnings": idle_annotations(pod),
    }


def _validation(asked: JSONMapping) -> JSONObject:
    """Validate an admission request. An object that is already invalid may still have its finalizers removed."""
    new, old = asked.get("object") or {}, asked.get("oldObject")
    configs = [] if old and old.get("spec") == new.get("spec") else list(configs_of([new]))
    if found := [reason for config in configs for reason in problems(config)]:
        return _denial(f"configuration is invalid: {'; '.join(found[:20])}")
    idle = [warning for config in configs if config.kind in ISTIO_KINDS for warning in warnings(config)]
    return {"allowed": True, "warnings": idle[:20]} if idle else {"allowed": True}


async def register(client: RestClient, namespace: str, url: str, roots: str) -> None:
    """Register the injection and validation webhooks at ``url``, under Istio's names.

    ``roots`` is their CA bundle in PEM. Without a URL, only the CA bundle of existing webhooks is patched.
    """
    bundle = base64.b64encode(roots.encode()).decode()
    for resource, name, path, hooks in (
        (_MUTATING, "istio-sidecar-injector", "inject", _injectors()),
        (_VALIDATING, f"istio-validator-{namespace}", "validate", [_validator()]),
    ):
        if url:
            common = {
                "admissionReviewVersions": ["v1"],
                "sideEffects": "None",
                "clientConfig": {"url": f"{url}/{path}", "caBundle": bundle},
            }
            document = manifest(resource, {"metadata": {"name": name}, "webhooks": [hook | common for hook in hooks]})
            await client.apply(resource, document, field_manager=FIELD_MANAGER, force=True)
        elif found := await find(client, resource, name):
            for hook in found.get("webhooks", ()):
                if "service" in hook["clientConfig"] or not hook["clientConfig"].get("caBundle"):
                    hook["clientConfig"]["caBundle"] = bundle
            await client.update(resource, found)


def _injectors() -> list[JSONObject]:
    """Return the injection webhooks. They select only pods that opt in, so no other pod depends on the mesh."""
    unlabelled = {"key": NAMESPACE_LABEL, "operator": "DoesNotExist"}
    willing = {"matchExpressions": [{"key": INJECT, "operator": "NotIn", "values": ["false"]}]}
    selectors = {
        "namespace": ({"matchLabels": {NAMESPACE_LABEL: "enabled"}}, willing),
        "rev.namespace": ({"matchLabels": {REVISION: "default"}, "matchExpressions": [unlabelled]}, willing),
        "object": (
            {"matchExpressions": [unlabelled, unlabelled | {"key": REVISION}]},
            {"matchLabels": {INJECT: "true"}},
        ),
    }
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]
    return [
        {
            "name": f"{name}.sidecar-injector.istio.io",
            "namespaceSelector": namespaces,
            "objectSelector": pods,
            "rules": rules,
            "failurePolicy": "Fail",
        }
        for name, (namespaces, pods) in selectors.items()
    ]


def _validator() -> JSONObject:
    groups = sorted({istio_kind.group for istio_kind in ISTIO_KINDS.values()})
    rules = [{"apiGroups": groups, "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": ["*"]}]
    return {"name": "validation.istio.io", "rules": rules, "failurePolicy": "Ignore"}
