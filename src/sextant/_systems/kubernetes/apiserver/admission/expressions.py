"""The CEL variables of admission: ``object``, ``oldObject``, ``request`` and ``authorizer``."""

from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.cel import Budget, EvaluationError, Program, compile_expression
from sextant._shared.kube.apimachinery.cel.library import authorization
from sextant._shared.kube.apimachinery.cel.types import BOOL, DYN, STRING, Type, list_of, map_of, object_of
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._systems.kubernetes.apiserver.admission.chain import CONNECT, CREATE, DELETE, AdmissionRequest
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer, Decision
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

MATCH_BUDGET: Final = 2_500_000
_KIND: Final = object_of("kubernetes.GroupVersionKind", {"group": STRING, "version": STRING, "kind": STRING})
_RESOURCE: Final = object_of(
    "kubernetes.GroupVersionResource", {"group": STRING, "version": STRING, "resource": STRING}
)
_USER: Final = object_of(
    "kubernetes.UserInfo",
    {"username": STRING, "uid": STRING, "groups": list_of(STRING), "extra": map_of(STRING, list_of(STRING))},
)
_REQUEST: Final = object_of(
    "kubernetes.AdmissionRequest",
    {
        "kind": _KIND,
        "resource": _RESOURCE,
        "subResource": STRING,
        "requestKind": _KIND,
        "requestResource": _RESOURCE,
        "requestSubResource": STRING,
        "name": STRING,
        "namespace": STRING,
        "operation": STRING,
        "userInfo": _USER,
        "dryRun": BOOL,
        "options": DYN,
    },
)
VARIABLES: Final[Mapping[str, Type]] = {
    "object": DYN,
    "oldObject": DYN,
    "request": _REQUEST,
    "authorizer": Type(authorization.KIND),
    "authorizer.requestResource": Type(authorization.RESOURCE),
}


@lru_cache(maxsize=4096)
def condition(source: str) -> Program:
    """Compile a match condition.

    Raises:
        CompileError: the expression is invalid.

    """
    return compile_expression(source, VARIABLES)


@dataclass(frozen=True, slots=True)
class MatchConditions:
    """The ``matchConditions`` of a webhook or a policy."""

    rows: tuple[tuple[str, str], ...]

    @classmethod
    def of(cls, wanted: JSONObject) -> MatchConditions:
        rows = wanted.get("matchConditions") or []
        return cls(tuple((str(row.get("name", "")), str(row.get("expression", ""))) for row in rows))

    def hold(self, variables: Mapping[str, Any], program: Callable[[str], Program] = condition) -> bool:
        """Whether all match conditions are true. A false condition takes precedence over errors in others.

        ``variables`` are the CEL variables; ``program`` returns the compiled form of a condition's source text.

        Raises:
            EvaluationError: a condition failed to evaluate, and none is false.

        """
        budget, problems = Budget(MATCH_BUDGET), []
        for _, source in self.rows:
            try:
                if program(source).evaluate(variables, budget) is False:
                    return False
            except (EvaluationError, ValueError) as error:
                problems.append(str(error))
        if problems:
            raise EvaluationError("; ".join(problems))
        return True


def kind_of(registered: RegisteredResource, subject: JSONObject) -> JSONObject:
    resource = registered.resource
    if subject.get("kind", resource.kind) != resource.kind:
        group, version = parse_api_version(subject["apiVersion"])
        return {"group": group, "version": version, "kind": subject["kind"]}
    return {"group": resource.group, "version": resource.version, "kind": resource.kind}


def resource_of(registered: RegisteredResource) -> JSONObject:
    resource = registered.resource
    return {"group": resource.group, "version": resource.version, "resource": resource.plural}


def request_document(request: AdmissionRequest, seen: RegisteredResource) -> JSONObject:
    """Build the AdmissionRequest document for webhooks and CEL, without ``object`` and ``oldObject``.

    ``seen`` is the resource version that the webhook or policy matched. It gives ``kind`` and ``resource``, while
    ``requestKind`` and ``requestResource`` are those that the client used.
    """
    user = request.user
    info: JSONObject = {"username": user.name, "uid": user.uid, "groups": list(user.groups)}
    if user.extra:
        info["extra"] = {key: list(values) for key, values in user.extra.items()}
    is_namespace = request.registered.key == ("", "v1", "namespaces")
    document = {
        "kind": kind_of(seen, request.subject),
        "resource": resource_of(seen),
        "requestKind": kind_of(request.registered, request.subject),
        "requestResource": resource_of(request.registered),
        "name": request.name,
        "namespace": request.name if is_namespace else request.namespace,
        "operation": request.operation,
        "userInfo": {key: value for key, value in info.items() if value},
        "dryRun": request.dry_run,
        "options": None if request.operation == CONNECT else _options(request),
    }
    if request.subresource:
        document |= {"subResource": request.subresource, "requestSubResource": request.subresource}
    return {key: value for key, value in document.items() if value != ""}


def _options(request: AdmissionRequest) -> JSONObject:
    name = {CREATE: "CreateOptions", DELETE: "DeleteOptions"}.get(request.operation, "UpdateOptions")
    return {"kind": name, "apiVersion": "meta.k8s.io/v1", **request.options}


def variables_of(
    request: AdmissionRequest,
    seen: RegisteredResource,
    new: JSONObject | None,
    old: JSONObject | None,
    allowed: Authorizer,
) -> dict[str, Any]:
    """Build the CEL variables for an admission request.

    ``new`` and ``old`` become ``object`` and ``oldObject``, and are in the resource version ``seen``. ``allowed`` is
    the authorizer behind the ``authorizer`` variable.
    """
    document = request_document(request, seen)
    for part in ("name", "namespace", "subResource", "requestSubResource"):
        document.setdefault(part, "")
    authorizer = authorization.Authorizer(_CelAuthorizer(request.user, allowed))
    resource = request.registered.resource
    own = authorization.PendingCheck(
        authorizer,
        {
            "group": resource.group,
            "resource": resource.plural,
            "subresource": request.subresource,
            "namespace": request.namespace,
            "name": request.name,
        },
        authorization.RESOURCE,
    )
    return {
        "object": new,
        "oldObject": old,
        "request": document,
        "authorizer": authorizer,
        "authorizer.requestResource": own,
    }


class _CelAuthorizer:
    """Backs the CEL ``authorizer`` variable: authorizes as the requesting user or as a service account."""

    def __init__(self, user: UserInfo, authorizer: Authorizer) -> None:
        self._user = user
        self._authorizer = authorizer

    def __call__(self, asked: Mapping[str, Any]) -> authorization.Verdict:
        user, path = self._user, asked.get("path")
        if account := asked.get("service_account"):
            namespace, _, _name = account.partition(":")
            groups = ("system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated")
            user = UserInfo(f"system:serviceaccount:{account}", groups=groups)
        parts = {name: asked.get(name, "") for name in ("group", "resource", "subresource", "namespace", "name")}
        attributes = (
            Attributes(user, asked["verb"], path=path, is_resource=False)
            if path is not None
            else Attributes(user, asked["verb"], version="*", **parts)
        )
        decision = run_without_suspending(self._authorizer.authorize(attributes))
        if decision is None:
            return authorization.Verdict(is_allowed=False, error="the authorizer does not answer at once")
        return authorization.Verdict(decision.allowed, decision.reason)


def run_without_suspending(question: Coroutine[Any, Any, Decision]) -> Decision | None:
    """Return a coroutine's result if it completes without suspending, otherwise None."""
    try:
        question.send(None)
    except StopIteration as done:
        found: Decision = done.value
        return found
    question.close()
    return None
