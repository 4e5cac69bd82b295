"""Configures and calls an admission rule, in the same way inside the API server and behind a webhook."""

import inspect
import logging
import traceback
from typing import Any

import msgspec

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.config import ConfigError, is_configuration
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.admission import AdmissionRule, DeniedError, Review

_SET_AFTER_MUTATION = ("uid", "name", "creationTimestamp", "generation")

_log = logging.getLogger("sextant.apiserver.admission")


def create_rule(factory: Factory[Any, AdmissionRule], settings: JSONObject) -> AdmissionRule:
    """Build a rule with ``settings`` over its defaults.

    Raises:
        ConfigError: a setting is unknown, or has the wrong type.

    """
    return factory.create(_configured(factory, settings), {})


async def run_rule(name: str, rule: AdmissionRule, review: Review[Any]) -> None:
    """Call the rule's function, within its time limit.

    Raises:
        DeniedError: the rule denies the request.
        StatusError: the one that the rule raised, or 500 for any other exception and for a time-out.

    """
    try:
        pending = rule.function(review)
        if inspect.isawaitable(pending):
            async with timeout(review.clock, rule.timeout_seconds):
                await pending
    except DeniedError, status.StatusError:
        raise
    except Exception as error:
        _log.exception("admission rule %s failed", name)
        raise status.internal(f'admission rule "{name}" failed: {_cause(error, review)}') from error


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
    try:
        return msgspec.convert(known | settings, type(default))
    except msgspec.ValidationError as error:
        raise ConfigError(f"{place}: {error}") from error
