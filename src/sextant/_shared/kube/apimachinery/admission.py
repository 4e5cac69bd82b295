"""Admission rules in Python: a decorated function becomes an admission plug-in of the API server."""

import builtins
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Deps, Factory

KIND = "admission"


class DeniedError(SextantError):
    """Raised by a rule to deny a request. The message is returned to the client."""


class Objects(Protocol):
    """Read access to the cluster's objects through the API server's caches. An unserved resource is empty."""

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None: ...

    async def list(
        self, group: str, plural: str, namespace: str = "", *, fresh: bool = False
    ) -> builtins.list[JSONObject]:
        """Return the objects sorted by name. With ``fresh``, the result reflects all writes before the call."""
        ...


@dataclass(frozen=True, slots=True)
class Review[Config]:
    """The admission request passed to a rule. On DELETE, ``object`` is the object being deleted.

    A mutating rule modifies ``object`` in place. ``state`` is private to the rule and lives as long as the server.
    """

    operation: str
    resource: str
    namespace: str
    name: str
    object: JSONObject
    old: JSONObject | None
    user: str
    groups: tuple[str, ...]
    dry_run: bool
    warn: Callable[[str], None]
    config: Config
    state: dict[str, Any]
    objects: Objects
    clock: Clock


RuleFunction = Callable[[Review[Any]], Awaitable[None] | None]
Precondition = Callable[[JSONObject, str, Objects], Awaitable[bool]]
"""Tells from the object, which it must not change, and the request's namespace whether a rule needs to run."""


@dataclass(frozen=True, slots=True)
class AdmissionRule:
    """A Python function and its settings that run as an admission plug-in.

    Factories of the kind "admission" build it.
    """

    function: RuleFunction
    resources: tuple[str, ...]
    operations: tuple[str, ...]
    mutating: bool
    timeout_seconds: float
    config: Any
    when: Precondition | None = None


def admission_rule(
    *resources: str,
    name: str = "",
    operations: Sequence[str] = ("CREATE", "UPDATE"),
    mutating: bool = False,
    config: Callable[[], Any] = dict,
    timeout_seconds: float = 10.0,
    when: Precondition | None = None,
) -> Callable[[RuleFunction], Factory[Any, AdmissionRule]]:
    """Decorator that turns a plain or async function into an admission rule factory.

    The rule runs for the given ``operations`` on ``resources``, which are written ``pods``, ``deployments.apps``,
    ``pods/exec``, ``*`` or ``*/*``. Only a ``mutating`` rule can change the object. ``name`` defaults to the function's
    name. ``config`` is the type of the rule's settings: a dataclass or a ``msgspec.Struct`` whose fields all have
    defaults. The rule is skipped, and its copy of the object is not made, if ``when`` returns False.
    """
    known = ("CREATE", "UPDATE", "DELETE", "CONNECT")
    if not resources or not all(isinstance(resource, str) for resource in resources):
        raise TypeError('name the resources of the rule: @admission_rule("pods")')
    if not set(operations) <= set(known):
        raise ValueError(f"unknown operations in {operations!r} (valid values: {known})")

    def decorate(function: RuleFunction) -> Factory[Any, AdmissionRule]:
        def create(settings: Any, _requires: Deps) -> AdmissionRule:
            return AdmissionRule(function, resources, tuple(operations), mutating, timeout_seconds, settings, when)

        return Factory(KIND, name or function.__name__, config, create)

    return decorate
