"""The webhook admission plug-ins: MutatingAdmissionWebhook and ValidatingAdmissionWebhook."""

import asyncio
import logging
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.cel import EvaluationError
from sextant._shared.kube.apimachinery.patch import PatchError
from sextant._shared.kube.apimachinery.patch import json as json_patch
from sextant._shared.kube.kinds.webhook_expiry import has_expired
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.config_cache import ConfigCache
from sextant._systems.kubernetes.apiserver.admission.expressions import MatchConditions, request_document, variables_of
from sextant._systems.kubernetes.apiserver.admission.matching import Matcher, Target, is_exempt
from sextant._systems.kubernetes.apiserver.admission.normalization import prune_and_default, replace_object
from sextant._systems.kubernetes.apiserver.admission.reinvocation import ReinvocationContext
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.objects.cel_timeslices import run_in_slices
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer
from sextant._systems.kubernetes.apiserver.webhooks import metrics, review
from sextant._systems.kubernetes.apiserver.webhooks.calls import CallError, WebhookClient
from sextant._systems.kubernetes.apiserver.webhooks.credentials import WebhookCredentials

_log = logging.getLogger("sextant.apiserver.webhooks")


class Webhook(NamedTuple):
    """One webhook of a MutatingWebhookConfiguration or ValidatingWebhookConfiguration."""

    configuration: str
    settings: JSONObject

    @property
    def name(self) -> str:
        return str(self.settings["name"])

    @property
    def is_needed(self) -> bool:
        """Whether the failurePolicy is Fail, so that a failed call rejects the request."""
        return self.settings.get("failurePolicy") != "Ignore"


@dataclass(frozen=True, slots=True)
class WebhookDispatcher:
    """The dispatcher shared by the mutating and validating webhook plug-ins."""

    configured: Mapping[str, ConfigCache]
    matcher: Matcher
    versions: VersionConverter
    calls: WebhookClient
    authorizer: Authorizer
    credentials: WebhookCredentials = field(default_factory=WebhookCredentials)

    def of(self, plural: str) -> Iterator[Webhook]:
        """Yield the webhooks of one configuration resource, in call order."""
        found = self.configured[plural].all()
        return (Webhook(meta.name(obj), hook) for obj in found for hook in obj.get("webhooks") or [])

    def about(self, plural: str, request: AdmissionRequest) -> Sequence[Webhook]:
        """Return those of ``of`` whose rules name the request's resource and operation."""
        target = Target.of(request)
        return self.configured[plural].derived(
            target, lambda _: [hook for hook in self.of(plural) if target.is_named_by(hook.settings.get("rules"))]
        )

    async def seen_by(self, hook: Webhook, request: AdmissionRequest) -> VersionedRequest | None:
        """Return the request in the version that ``hook`` matches, or None if it does not match."""
        registered = await self.matcher.match(hook.settings, request)
        if registered is None:
            return None
        new = await self.versions.convert(request.new, request.registered, registered)
        old = await self.versions.convert(request.old, request.registered, registered)
        seen = VersionedRequest(registered, new, old)
        conditions = MatchConditions.of(hook.settings)
        if not conditions.rows:
            return seen
        try:
            holds = await run_in_slices(
                lambda: conditions.hold(variables_of(request, registered, new, old, self.authorizer))
            )
        except EvaluationError as error:
            if not hook.is_needed:
                return None
            raise status.forbidden(request.group_resource, request.shown_name, str(error)) from error
        return seen if holds else None

    async def ask(
        self, hook: Webhook, request: AdmissionRequest, seen: VersionedRequest, *, may_patch: bool
    ) -> list[Any]:
        """Call an admission webhook and return its JSON patch operations, which may be empty.

        ``seen`` is the request converted to the version that the webhook matches. ``may_patch`` is False for validating
        webhooks, which must not return a patch.

        Raises:
            StatusError: the webhook denied the request, or the call failed and its failurePolicy is Fail.

        """
        if request.dry_run and hook.settings.get("sideEffects") not in ("None", "NoneOnDryRun"):
            raise status.bad_request(f'admission webhook "{hook.name}" does not support dry run')
        call = metrics.CallLabels(hook.name, request.operation, "admit" if may_patch else "validating")
        now = self.calls.clock.monotonic
        began = now()
        try:
            answer = await self._answer(hook, request, seen, may_patch=may_patch)
        except CallError as error:
            is_abandoned = self._is_abandoned(hook, is_mutating=may_patch)
            metrics.count_failure(call, now() - began, is_ignored=is_abandoned or not hook.is_needed)
            if is_abandoned:
                request.warn(f'webhook "{hook.name}" is skipped: its configuration {hook.configuration} has expired')
            elif hook.is_needed:
                raise status.internal(f'failed calling webhook "{hook.name}": {error}') from error
            _log.warning("webhook %s could not be asked, and may be ignored: %s", hook.name, error)
            return []
        for text in answer.warnings:
            request.warn(text)
        request.audit_annotations.update({f"{hook.name}/{key}": text for key, text in answer.annotations.items()})
        denial = None if answer.is_allowed else review.denial(hook.name, answer.result)
        metrics.count_answer(call, now() - began, denial.code if denial else None)
        if denial:
            raise denial
        return answer.patch

    def _is_abandoned(self, hook: Webhook, *, is_mutating: bool) -> bool:
        plural = "mutatingwebhookconfigurations" if is_mutating else "validatingwebhookconfigurations"
        own = (obj for obj in self.configured[plural].all() if meta.name(obj) == hook.configuration)
        return any(has_expired(obj, self.calls.clock.now()) for obj in own)

    async def _answer(
        self, hook: Webhook, request: AdmissionRequest, seen: VersionedRequest, *, may_patch: bool
    ) -> review.AdmissionResponse:
        document = request_document(request, seen.registered)
        document |= {"object": seen.new, "oldObject": seen.old}
        asked = review.ask(hook.settings, str(uuid.uuid4()), document)
        seconds = int(hook.settings.get("timeoutSeconds") or 10)
        target = hook.settings.get("clientConfig") or {}
        try:
            found = await self.calls.ask(target, asked, seconds, self.credentials.user_for(target))
        except CallError as error:
            raise CallError(f"failed to call webhook: {error}") from error
        try:
            return review.read(found, asked, may_patch=may_patch)
        except CallError as error:
            raise CallError(f"received invalid webhook response: {error}") from error


class VersionedRequest(NamedTuple):
    """An admission request converted to the version that a webhook matches."""

    registered: RegisteredResource
    new: JSONObject | None
    old: JSONObject | None


class ValidatingWebhooks(BasePlugin):
    """Calls all matching validating webhooks concurrently and reports the first denial."""

    name = "ValidatingAdmissionWebhook"

    def __init__(self, webhooks: WebhookDispatcher) -> None:
        self._webhooks = webhooks

    async def validate(self, request: AdmissionRequest) -> None:
        if not self._webhooks.configured["validatingwebhookconfigurations"].all() or is_exempt(request):
            return
        asked = []
        for hook in self._webhooks.about("validatingwebhookconfigurations", request):
            seen = await self._webhooks.seen_by(hook, request)
            if seen is not None:
                asked.append((hook, seen))
        calls = (self._webhooks.ask(hook, request, seen, may_patch=False) for hook, seen in asked)
        for found in await asyncio.gather(*calls, return_exceptions=True):
            if isinstance(found, BaseException):
                raise found


class MutatingWebhooks(BasePlugin):
    """Calls mutating webhooks in sequence; each sees the changes of the previous ones."""

    name = "MutatingAdmissionWebhook"

    def __init__(self, webhooks: WebhookDispatcher) -> None:
        self._webhooks = webhooks

    async def mutate(self, request: AdmissionRequest) -> None:
        if not self._webhooks.configured["mutatingwebhookconfigurations"].all() or is_exempt(request):
            return
        reinvocation = ReinvocationContext.of(self.name, request)
        for hook in self._webhooks.about("mutatingwebhookconfigurations", request):
            key = (hook.configuration, hook.name)
            if request.is_repeated and key not in reinvocation.due:
                continue
            seen = await self._webhooks.seen_by(hook, request)
            if seen is None:
                continue
            if await self._apply(hook, request, seen):
                reinvocation.changed(request)
            if hook.settings.get("reinvocationPolicy") == "IfNeeded":
                reinvocation.asked.add(key)
        reinvocation.end(request)

    async def _apply(self, hook: Webhook, request: AdmissionRequest, seen: VersionedRequest) -> bool:
        """Call a webhook and apply its patch; return whether the object changed."""
        operations = await self._webhooks.ask(hook, request, seen, may_patch=True)
        if not operations:
            return False
        if seen.new is None or request.new is None:
            text = (
                f'admission webhook "{hook.name}" attempted to modify the object, which is not supported for this '
                f"operation"
            )
            raise status.internal(text)
        changed = await request.slicer.run(_patched, seen.new, operations, seen.registered)
        if changed == seen.new:
            return False
        await replace_object(request, changed, seen.registered, self._webhooks.versions)
        return True


def _patched(obj: JSONObject, operations: list[Any], registered: RegisteredResource) -> JSONObject:
    """Return the object patched, pruned and defaulted.

    Raises:
        StatusError: 500, the patch does not apply or its result is invalid.

    """
    try:
        found = json_patch.apply(copy(obj), operations)
    except PatchError as error:
        raise status.internal(str(error)) from error
    if not isinstance(found, dict):
        raise status.internal("the patch of an admission webhook leaves no object")
    return prune_and_default(found, registered, keep_nulls=True)
