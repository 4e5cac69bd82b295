"""The registered webhook functions, and the answers to AdmissionReviews and ConversionReviews."""

import base64
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.admission import DeniedError as DeniedError  # noqa: PLC0414 - exported
from sextant._shared.kube.apimachinery.patch.merge import differs
from sextant._shared.kube.client.controller import blocking
from sextant._shared.kube.client.controller.filters import Filter
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient


@dataclass(slots=True)
class AdmissionRequest:
    """The second argument of an admission function. ``old`` is None on CREATE."""

    operation: str
    namespace: str
    old: JSONObject | None
    user: str
    groups: tuple[str, ...]
    dry_run: bool
    client: RestClient
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class AdmissionHook:
    """A validating or mutating function for one kind. ``path`` is unique within its operator."""

    name: str
    resource: ResourceType
    function: Callable[[Any, Any], Any]
    is_mutating: bool
    operations: tuple[str, ...]
    failure_policy: str
    matches: Filter
    object_selector: JSONObject
    """The part of ``matches`` that the API server evaluates, so that other objects do not depend on the webhook."""

    @property
    def path(self) -> str:
        """The URL path, which stays the same when other functions or versions of the kind come and go."""
        return f"/{'mutate' if self.is_mutating else 'validate'}/{self.resource.kind.lower()}/{self.name}"

    @property
    def further_fields(self) -> JSONObject:
        """The fields of its entry in a webhook configuration that most functions leave at their defaults."""
        return {}

    async def review(self, asked: JSONObject, client: RestClient, converters: Sequence[Converter] = ()) -> JSONObject:
        """Return the response to an AdmissionReview's request. Errors other than DeniedError propagate.

        During a rollout, the request may be in the version that another release's function takes.
        """
        own_version = self.resource.api_version
        sent_version = (asked.get("object") or asked["oldObject"]).get("apiVersion", own_version)

        def in_version(obj: JSONObject, version: str) -> JSONObject:
            return obj if sent_version == own_version else _converted(converters, deepcopy(obj), version)

        states = [state for state in ("object", "oldObject") if asked.get(state)]
        asked = asked | {state: in_version(asked[state], own_version) for state in states}
        if not any(self.matches(asked[state]) for state in states):
            return {"allowed": True}
        user, before = asked.get("userInfo") or {}, asked.get("object") or asked["oldObject"]
        request = AdmissionRequest(
            operation=asked["operation"],
            namespace=asked.get("namespace", ""),
            old=asked.get("oldObject"),
            user=user.get("username", ""),
            groups=tuple(user.get("groups") or ()),
            dry_run=bool(asked.get("dryRun")),
            client=client,
        )
        obj = deepcopy(before)
        try:
            result = await blocking.call(self.function, obj, request)
        except DeniedError as error:
            return {"allowed": False, "status": {"code": 403, "message": str(error)}, "warnings": request.warnings}
        if result is not None:
            raise TypeError(f"{self.name} returned {result!r:.40}: raise DeniedError, or change the object in place")
        response: JSONObject = {"allowed": True, "warnings": request.warnings}
        if self.is_mutating and (
            patch := list(json_patch(in_version(before, sent_version), in_version(obj, sent_version)))
        ):
            response |= {"patchType": "JSONPatch", "patch": base64.b64encode(orjson.dumps(patch)).decode()}
        return response


def changes_only_managed_fields(asked: JSONObject) -> bool:
    """Whether an AdmissionReview's request is an update of ``metadata.managedFields`` and nothing else."""
    if asked.get("operation") != "UPDATE":
        return False
    paths = [operation["path"] for operation in json_patch(asked["oldObject"], asked["object"])]
    return paths == ["/metadata/managedFields"]


def json_patch(old: JSONObject, new: JSONObject, pointer: str = "") -> Iterator[JSONObject]:
    """Yield the JSON Patch operations that turn ``old`` into ``new``. A changed list is replaced as a whole."""
    for key in {**old, **new}:
        path = f"{pointer}/{key.replace('~', '~0').replace('/', '~1')}"
        if key not in new:
            yield {"op": "remove", "path": path}
        elif isinstance(old.get(key), dict) and isinstance(new[key], dict):
            yield from json_patch(old[key], new[key], path)
        elif key not in old or differs(old[key], new[key]):
            yield {"op": "add", "path": path, "value": new[key]}


@dataclass(frozen=True, slots=True)
class Converter:
    """A function that changes an object of version ``source`` into one of ``target``, in place."""

    source: ResourceType
    target: ResourceType
    function: Callable[[JSONObject], object]


def conversion_path(converters: Sequence[Converter], kind: str, source: str, target: str) -> list[Converter]:
    """Return the shortest chain of converters between two apiVersions of a kind.

    Raises:
        ValueError: there is none.

    """
    paths: dict[str, list[Converter]] = {source: []}
    waiting = deque([source])
    while waiting:
        version = waiting.popleft()
        for step in converters:
            if (step.source.kind, step.source.api_version) == (kind, version) and step.target.api_version not in paths:
                paths[step.target.api_version] = [*paths[version], step]
                waiting.append(step.target.api_version)
    if target not in paths:
        raise ValueError(f"no converter leads from {source} to {target} of {kind}: add one with @app.converter")
    return paths[target]


def convert(converters: Sequence[Converter], asked: JSONObject) -> JSONObject:
    """Return the response to a ConversionReview's request."""
    objects = [_converted(converters, obj, asked["desiredAPIVersion"]) for obj in asked["objects"]]
    return {"result": {"status": "Success"}, "convertedObjects": objects}


def _converted(converters: Sequence[Converter], obj: JSONObject, api_version: str) -> JSONObject:
    """Change an object into another version in place, and return it."""
    obj.setdefault("metadata", {})  # kube-apiserver sends parts of objects without it, but demands it back
    for step in conversion_path(converters, obj["kind"], obj["apiVersion"], api_version):
        try:
            result = step.function(obj)
        except KeyError as error:
            raise ValueError(
                f"the converter to {step.target.api_version} needs the field {error}, but server-side apply also has "
                "parts of objects converted: convert each field only if it is there"
            ) from error
        if result is not None:
            raise TypeError(f"{step.function!r} must change the object in place, and return None")
        obj["apiVersion"] = step.target.api_version
    return obj
