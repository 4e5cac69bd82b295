"""Adapts admission rules (apimachinery.admission) to plug-ins. A rule that raises rejects the request."""

import inspect
import logging
import traceback
from typing import Any

import msgspec

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.config import ConfigError, is_configuration
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.admission import AdmissionRule, DeniedError, Review
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, guarded_by
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.normalization import prune_and_default
from sextant._systems.kubernetes.apiserver.configfiles import read_section
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy

_SET_AFTER_MUTATION = ("uid", "name", "creationTimestamp", "generation")

_log = logging.getLogger("sextant.apiserver.admission")


class RulePlugin:
    """Runs one admission rule on a copy of the object, so that a validating rule cannot mutate it."""

    def __init__(
        self, factory: Factory[Any, AdmissionRule], settings: JSONObject, live: ObjectLister, clock: Clock
    ) -> None:
        self.name = factory.type
        self._rule = factory.create(_configured(factory, settings), {})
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
            pending = self._rule.function(review)
            if inspect.isawaitable(pending):
                async with timeout(self._clock, self._rule.timeout_seconds):
                    await pending
        except DeniedError as error:
            text = f'admission rule "{self.name}" denied the request: {error}'
            raise status.forbidden(request.group_resource, request.shown_name, text) from error
        except StatusError:
            raise
        except Exception as error:
            _log.exception("admission rule %s failed", self.name)
            raise status.internal(f'admission rule "{self.name}" failed: {_cause(error, review)}') from error
        return review.object


def _cause(error: Exception, review: Review[Any]) -> str:
    """Describe a rule's exception to the client, who may not be allowed to see the data that its message quotes.

    So a missing key is named only if it is a field that the server sets, or is written out in the rule's code.
    """
    kind = type(error).__name__
    if not isinstance(error, KeyError) or not error.args:
        return kind
    key = error.args[0]
    if review.operation == "CREATE" and key in _SET_AFTER_MUTATION and key not in review.object.get("metadata", {}):
        return (
            f"{kind}: metadata.{key} is missing; a new object gets it after mutation, so read it in a validating rule"
        )
    is_literal = any(key in frame.f_code.co_consts for frame, _ in traceback.walk_tb(error.__traceback__))
    return f'{kind}: the field "{key}" is missing' if is_literal else kind


def _configured(factory: Factory[Any, AdmissionRule], settings: JSONObject) -> Any:
    default, place = factory.default_config(), f"configuration of admission rule {factory.type!r}"
    if not settings:
        return default
    if not is_configuration(type(default)):
        return {**default, **settings}
    known = msgspec.to_builtins(default)
    if unknown := sorted(settings.keys() - known.keys()):
        raise ConfigError(f"{place}: unknown keys {unknown} (valid values: {sorted(known)})")
    return read_section(known | settings, type(default), place)
