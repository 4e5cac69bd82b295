"""Checks the functions that an operator registers as webhooks, and gives them their names."""

import inspect
import itertools
import re
from collections.abc import Callable, Sequence
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain
from sextant._shared.kube.client.controller.custom import CustomResource, definition_of, resource_type
from sextant._shared.kube.client.controller.filters import Filter
from sextant._shared.kube.client.controller.webhooks.configuration import Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import AdmissionHook, Converter
from sextant._shared.kube.client.resources import ResourceType


def admission(
    webhooks: Webhooks,
    kind: type[CustomResource[Any, Any]] | ResourceType,
    operations: Sequence[str],
    policy: str,
    filters: tuple[Filter, JSONObject],
    *,
    is_mutating: bool,
) -> Callable[[Callable[[Any, Any], Any]], None]:
    """Return a function that adds an admission function for ``kind`` to ``webhooks``."""
    known = ("CREATE", "UPDATE") if is_mutating else ("CREATE", "UPDATE", "DELETE")
    if not operations or not set(operations) <= set(known) or policy not in ("Fail", "Ignore"):
        raise ValueError(f"operations are of {known}, failure_policy Fail or Ignore: got {operations!r}, {policy!r}")
    check_operator_name(webhooks)
    resource = resource_type(kind)
    if not isinstance(kind, ResourceType):
        webhooks.kinds.append(definition_of(kind))

    def add(function: Callable[[Any, Any], Any]) -> None:
        rivals = (hook for hook in webhooks.hooks if hook.is_mutating == is_mutating)
        name = _name(function, {hook.name for hook in rivals if hook.resource.kind.lower() == resource.kind.lower()})
        webhooks.hooks.append(AdmissionHook(name, resource, function, is_mutating, tuple(operations), policy, *filters))

    return add


def check_operator_name(webhooks: Webhooks) -> None:
    if problems := dns1123_subdomain(webhooks.name):
        raise ValueError(f"the operator's name {webhooks.name!r} becomes part of its webhooks' names: {problems[0]}")


def _name(function: Callable[..., Any], taken: set[str]) -> str:
    """Return the function's name as a DNS label. Only a namesake, such as a second lambda, gets a number."""
    words = re.findall("[a-z0-9]+", getattr(function, "__name__", "").lower()[:50])
    name = "-".join(words) or "function"
    numbered = (f"{name}-{number}" for number in itertools.count(2))
    return next(candidate for candidate in itertools.chain([name], numbered) if candidate not in taken)


def converter[G: Callable[[Any], None]](
    webhooks: Webhooks, source: type[CustomResource[Any, Any]], target: type[CustomResource[Any, Any]]
) -> Callable[[G], G]:
    """Return a decorator that adds a converter between two versions of a kind to ``webhooks``."""
    before, after = definition_of(source).resource, definition_of(target).resource
    if before.group_resource != after.group_resource or before.version == after.version:
        raise ValueError(f"{source.__name__} and {target.__name__} must be two versions of one kind")
    webhooks.kinds += [definition_of(source), definition_of(target)]

    def register(function: G) -> G:
        if inspect.iscoroutinefunction(function):
            raise TypeError(f"{function!r} must be a plain function")
        webhooks.converters.append(Converter(before, after, function))
        return function

    return register
