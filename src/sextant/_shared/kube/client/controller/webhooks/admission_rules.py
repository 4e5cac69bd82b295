"""Serves an admission rule, which is written for the API server's own process, as webhooks of an operator."""

import base64
import builtins
import math
import re
from collections.abc import Awaitable, Callable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, override

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.admission import KIND, AdmissionRule, DeniedError, Review
from sextant._shared.kube.apimachinery.admission_calls import create_rule, run_rule
from sextant._shared.kube.client.controller.webhooks.configuration import Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import AdmissionHook, Converter, json_patch
from sextant._shared.kube.client.controller.webhooks.registration import check_operator_name
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.kinds import catalog

_LONGEST_TIMEOUT_SECONDS = 30  # of any webhook


def add_rule(webhooks: Webhooks, factory: Factory[Any, AdmissionRule], settings: JSONObject) -> None:
    """Add a webhook for each resource of a rule."""
    if getattr(factory, "kind", None) != KIND:
        raise TypeError(f"{factory!r} is not an admission rule: decorate the function with @admission_rule")
    check_operator_name(webhooks)
    call = _RuleCall(factory.type, create_rule(factory, settings))
    rule = call.rule
    for resource in map(_resource, dict.fromkeys(rule.resources)):
        hook = _RuleHook(_label(call.name), resource, call, rule.mutating, rule.operations, "Fail", bool, {}, call=call)
        if any(hook.path == other.path for other in webhooks.hooks):
            raise ValueError(
                f"the operator has a webhook {hook.path} already: give the rule {call.name!r} another name"
            )
        webhooks.hooks.append(hook)


def reading_rules(resources: Sequence[str]) -> list[JSONObject]:
    """Return the RBAC rules with which ``review.objects`` reads ``resources``, such as ``deployments.apps``."""
    parts = (resource.partition(".") for resource in resources)
    return [{"apiGroups": [group], "resources": [plural], "verbs": ["get", "list"]} for plural, _, group in parts]


def _resource(text: str) -> ResourceType:
    """Return what a webhook's rule needs of ``pods/exec`` or ``deployments.apps``. ``kind`` only names the webhook."""
    group_resource, slash, subresource = text.partition("/")
    plural, _, group = group_resource.partition(".")
    if "*" in group_resource:
        raise ValueError(
            f"a webhook for {text!r} would keep the cluster from restarting that webhook: name the rule's resources"
        )
    is_cluster_scoped = any(
        (known.group, known.plural, known.namespaced) == (group, plural, False) for known in catalog().resources()
    )
    name = _label(text.replace("*", "all"))
    return ResourceType(group, "*", plural + slash + subresource, name, namespaced=not is_cluster_scoped)


def _label(text: str) -> str:
    return "-".join(re.findall("[a-z0-9]+", text.lower()))[:63].rstrip("-")


class _RemoteObjects:
    """The ``objects`` of a review, read from the API server for each call."""

    def __init__(self, client: RestClient) -> None:
        self.client = client
        self._discovery = Discovery(client)

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        if not name:
            return None
        return await self._read(group, plural, lambda resource: self.client.get(resource, name, namespace))

    async def list(
        self,
        group: str,
        plural: str,
        namespace: str = "",
        *,
        fresh: bool = False,  # noqa: ARG002 - every listing is fresh
    ) -> builtins.list[JSONObject]:
        listing = await self._read(group, plural, lambda resource: self.client.list(resource, namespace))
        if listing is None:
            return []
        # The items of a built-in kind's list lack these fields.
        head = {"apiVersion": listing["apiVersion"], "kind": listing["kind"].removesuffix("List")}
        return sorted((head | item for item in listing["items"]), key=meta.name)

    async def _read(
        self, group: str, plural: str, request: Callable[[ResourceType], Awaitable[JSONObject]]
    ) -> JSONObject | None:
        """Return the answer to ``request``, or None if the object or its resource does not exist."""
        for is_last_try in (False, True):
            mapper = await self._discovery.mapper()
            served = (one.type for one in mapper if (one.type.group, one.type.plural) == (group, plural))
            try:
                if resource := next(served, None):
                    return await request(resource)
            except status.StatusError as error:
                if error.code == 404 and error.status.get("details", {}).get("name"):
                    return None
                if error.code == 403:
                    name = f"{plural}.{group}".rstrip(".")
                    raise status.internal(f"the webhook may not read {name}: add it to reads= of add_rule") from error
                if error.code != 404 or is_last_try:
                    raise
            self._discovery.invalidate()  # the resource may be new, or be served in another version by now
        if any(version.rpartition("/")[0] == group for version in mapper.failed_groups):
            raise status.service_unavailable(f"the resources of the API group {group!r} cannot be discovered")
        return None


@dataclass(slots=True)
class _RuleCall:
    """Answers an AdmissionReview's request with a rule. The webhooks of one rule share it, and so its ``state``."""

    name: str
    rule: AdmissionRule
    state: dict[str, Any] = field(default_factory=dict)
    objects: _RemoteObjects | None = None

    async def __call__(self, asked: JSONObject, client: RestClient) -> JSONObject:
        if self.objects is None or self.objects.client is not client:
            self.objects = _RemoteObjects(client)
        subject = asked.get("object") or asked.get("oldObject") or {}
        warnings: list[str] = []
        review = self._review(asked, deepcopy(subject), warnings, self.objects)
        try:
            if self.rule.when is None or await self.rule.when(subject, review.namespace, self.objects):
                await run_rule(self.name, self.rule, review)
        except DeniedError as error:
            return {
                "allowed": False,
                "status": {"code": 403, "reason": "Forbidden", "message": str(error)},
                "warnings": warnings,
            }
        except status.StatusError as error:
            return {"allowed": False, "status": error.status, "warnings": warnings}
        response: JSONObject = {"allowed": True, "warnings": warnings}
        if self.rule.mutating and asked.get("object") and (patch := [*json_patch(subject, review.object)]):
            response |= {"patchType": "JSONPatch", "patch": base64.b64encode(orjson.dumps(patch)).decode()}
        return response

    def _review(self, asked: JSONObject, obj: JSONObject, warnings: list[str], objects: _RemoteObjects) -> Review[Any]:
        resource, user = asked["resource"], asked.get("userInfo") or {}
        group_resource = f"{resource['resource']}.{resource.get('group', '')}".rstrip(".")
        return Review(
            operation=asked["operation"],
            resource=f"{group_resource}/{asked.get('subResource', '')}".rstrip("/"),
            namespace=asked.get("namespace", ""),
            name=asked.get("name", ""),
            object=obj,
            old=asked.get("oldObject"),
            user=user.get("username", ""),
            groups=tuple(user.get("groups") or ()),
            dry_run=bool(asked.get("dryRun")),
            warn=warnings.append,
            config=self.rule.config,
            state=self.state,
            objects=objects,
            clock=objects.client.clock,
        )


@dataclass(frozen=True, slots=True)
class _RuleHook(AdmissionHook):
    """The webhook of a rule for one of its resources, in every version."""

    call: _RuleCall = field(kw_only=True)

    @property
    @override
    def further_fields(self) -> JSONObject:
        # The rule's own time-out comes first, and names the rule.
        fields: JSONObject = {
            "timeoutSeconds": min(math.ceil(self.call.rule.timeout_seconds) + 1, _LONGEST_TIMEOUT_SECONDS)
        }
        return fields | {"reinvocationPolicy": "IfNeeded"} if self.is_mutating else fields

    @override
    async def review(self, asked: JSONObject, client: RestClient, converters: Sequence[Converter] = ()) -> JSONObject:
        return await self.call(asked, client)
