"""The mesh's admission webhooks: sidecar injection for pods that opt in, and validation of what the mesh reads."""

import asyncio
import base64
from typing import Final

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import not_found, text_page
from sextant._systems.mesh.inject.pods import InjectionConfig, idle_annotations, inject, injection_inputs
from sextant._systems.mesh.model.config import config_of
from sextant._systems.mesh.model.ingress import is_served
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import paths_of, pattern_problem
from sextant._systems.mesh.model.kinds import ISTIO_KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.settings import require_supported
from sextant._systems.mesh.sources.files import configs_of
from sextant._systems.mesh.validation.checks import problems
from sextant._systems.mesh.validation.unsupported import warnings

MAX_REVIEW_BYTES: Final = 6 << 20
"""The size limit of an AdmissionReview.

As in istiod, it is twice the API server's limit, since a review holds the new and the old object.
"""


async def review(world: World, installation: InjectionConfig, request: Request) -> Response:
    """Answer an AdmissionReview at ``/inject`` or ``/validate``, off the event loop."""
    hook = request.path.strip("/").partition("/")[0]
    if hook not in ("inject", "validate"):
        return not_found()
    body = await request.body(MAX_REVIEW_BYTES)
    inputs = injection_inputs(world) if hook == "inject" else world.copy("Ingress", "IngressClass")
    return await asyncio.to_thread(_answer, inputs, installation, hook, body)


def _answer(world: World, installation: InjectionConfig, hook: str, body: bytes) -> Response:
    try:
        document = orjson.loads(body)
        asked = document["request"]
        verdict = _injection(world, installation, asked) if hook == "inject" else _validation(world, asked)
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


def _validation(world: World, asked: JSONMapping) -> JSONObject:
    """Validate an admission request. An object that is already invalid may still have its finalizers removed."""
    new, old = asked.get("object") or {}, asked.get("oldObject")
    if new.get("kind") == "Ingress":
        added = _invalid_protected_paths(world, new) - (_invalid_protected_paths(world, old) if old else set())
        return _denial("; ".join(sorted(added)[:20])) if added else {"allowed": True}
    if new.get("kind") == "ConfigMap":
        if not old or old.get("data") != new.get("data"):
            require_supported((new.get("data") or {}).get("mesh", ""))
        return {"allowed": True}
    configs = [] if old and old.get("spec") == new.get("spec") else list(configs_of([new]))
    if found := [reason for config in configs for reason in problems(config)]:
        return _denial(f"configuration is invalid: {'; '.join(found[:20])}")
    idle = [warning for config in configs if config.kind in ISTIO_KINDS for warning in warnings(config)]
    return {"allowed": True, "warnings": idle[:20]} if idle else {"allowed": True}


def _invalid_protected_paths(world: World, document: JSONMapping) -> set[str]:
    """Return why protected paths of an Ingress are invalid. Each would close other Ingresses' paths on its host."""
    ingress = config_of("Ingress", document)
    world.put(ingress)
    may_be_served = is_served(world, ingress) or not world.all("IngressClass")  # the first Ingress brings the class
    if not (may_be_served and annotations_of(world, ingress).is_restricted):
        return set()
    return {
        f"the protected path {path.path[:80]!r} is not a regular expression of RE2, which has no lookahead: {problem}"
        for path in paths_of(world, ingress)
        if path.kind == "Regex" and (problem := pattern_problem(path.path))
    }
