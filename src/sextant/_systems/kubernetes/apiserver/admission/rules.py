"""Adapts admission rules (apimachinery.admission) to plug-ins. A rule that raises rejects the request."""

from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.admission import AdmissionRule, DeniedError, Review
from sextant._shared.kube.apimachinery.admission_calls import create_rule, run_rule
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, guarded_by
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.normalization import prune_and_default
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy


class RulePlugin:
    """Runs one admission rule on a copy of the object, so that a validating rule cannot mutate it."""

    def __init__(
        self, factory: Factory[Any, AdmissionRule], settings: JSONObject, live: ObjectLister, clock: Clock
    ) -> None:
        self.name = factory.type
        self._rule = create_rule(factory, settings)
        named = [resource.partition("/")[::2] for resource in self._rule.resources]
        self._parts = {
            wanted: {part for resource, part in named if resource in ("*", wanted)} for wanted in ("*", *dict(named))
        }
        self._live = live
        self._clock = clock
        self._state: dict[str, Any] = {}

    def _mutates(self, request: AdmissionRequest) -> bool:
        return self._rule.mutating and self._matches(request)

    def _validates(self, request: AdmissionRequest) -> bool:
        return not self._rule.mutating and self._matches(request)

    @guarded_by(_mutates)
    async def mutate(self, request: AdmissionRequest) -> None:
        if not await self._is_needed(request):
            return
        changed = await self._ask(request)
        if request.new is not None and changed != request.new:
            request.put(prune_and_default(changed, request.registered))
            request.wants_repetition = True

    @guarded_by(_validates)
    async def validate(self, request: AdmissionRequest) -> None:
        if await self._is_needed(request):
            await self._ask(request)

    def _matches(self, request: AdmissionRequest) -> bool:
        parts = self._parts.get(request.registered.group_resource) or self._parts["*"]
        return request.operation in self._rule.operations and ("*" in parts or request.subresource in parts)

    async def _is_needed(self, request: AdmissionRequest) -> bool:
        return self._rule.when is None or await self._rule.when(request.subject, request.namespace, self._live)

    async def _ask(self, request: AdmissionRequest) -> JSONObject:
        review = Review(
            operation=request.operation,
            resource=f"{request.registered.group_resource}/{request.subresource}".rstrip("/"),
            namespace=request.namespace,
            name=request.name,
            object=copy(request.subject),
            old=None if request.old is None else copy(request.old),
            user=request.user.name,
            groups=request.user.groups,
            dry_run=request.dry_run,
            warn=request.warn,
            config=self._rule.config,
            state=self._state,
            objects=self._live,
            clock=self._clock,
        )
        try:
            await run_rule(self.name, self._rule, review)
        except DeniedError as error:
            text = f'admission rule "{self.name}" denied the request: {error}'
            raise status.forbidden(request.group_resource, request.shown_name, text) from error
        return review.object
