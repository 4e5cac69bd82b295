"""Interceptors: ``github``, ``gitlab`` and ``gitea`` authenticate an event, and ``cel`` filters and extends it.

Sextant's own ``git-head`` drops a push whose commit is no longer the head of its branch.
"""

import hmac
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import msgspec

from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._cluster.addons.pipelines.triggers import expressions
from sextant._cluster.addons.pipelines.triggers.event import Event, FilteredError, TriggerError, UnauthenticatedError
from sextant._shared.foundation.formats.jsonio import JSONObject

type SecretReader = Callable[[str, str], Awaitable[bytes]]
"""Returns a value of a Secret in the trigger's namespace, by the Secret's name and the key."""
type ReferenceLister = Callable[[str], Awaitable[dict[str, str]]]
"""Returns the commit of each branch and tag of a repository, by the repository's URL."""
GIT_HEAD = "git-head"


@dataclass(frozen=True, slots=True)
class Forge:
    """How a Git host names and authenticates its webhook deliveries."""

    event_header: str
    proof_header: str
    push_event: str
    signature_prefix: str | None
    """What precedes the body's HMAC-SHA256 in hexadecimal. None means that the header holds the secret itself."""

    def proof(self, secret: bytes, payload: bytes) -> bytes:
        if self.signature_prefix is None:
            return secret
        return (self.signature_prefix + hmac.new(secret, payload, "sha256").hexdigest()).encode()


FORGES = {
    "github": Forge("X-GitHub-Event", "X-Hub-Signature-256", "push", "sha256="),
    "gitlab": Forge("X-Gitlab-Event", "X-Gitlab-Token", "Push Hook", None),
    "gitea": Forge("X-Gitea-Event", "X-Gitea-Signature", "push", ""),
}


class _Params(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """Unknown parameters are refused: a misspelt ``secretRef`` would otherwise let everybody in."""


class _SecretRef(_Params, frozen=True):
    secret_name: str
    secret_key: str


class _ForgeParams(_Params, frozen=True):
    secret_ref: _SecretRef | None = None
    event_types: list[str] | None = None


class _Overlay(_Params, frozen=True):
    key: str
    expression: str


class _CELParams(_Params, frozen=True):
    filter: str = ""
    overlays: tuple[_Overlay, ...] = ()


class _HeadParams(_Params, frozen=True):
    url: str


def parse_interceptor(interceptor: JSONObject) -> _ForgeParams | _CELParams | _HeadParams:
    """Return an interceptor's parameters, with its expressions checked."""
    reference = interceptor.get("ref", {})
    name = reference.get("name", "")
    known = sorted((*FORGES, "cel", GIT_HEAD))
    if name not in known or reference.get("kind", "ClusterInterceptor") != "ClusterInterceptor":
        raise TriggerError(f"the interceptor {name!r} is not supported (valid values: {', '.join(known)})")
    given = {param["name"]: param["value"] for param in interceptor.get("params", ())}
    try:
        if name == GIT_HEAD:
            parse_url((head := msgspec.convert(given, _HeadParams)).url)
            return head
        if name != "cel":
            return msgspec.convert(given, _ForgeParams)
        params = msgspec.convert(given, _CELParams)
    except (msgspec.ValidationError, GitError) as problem:
        raise TriggerError(f"the params of the interceptor {name!r}: {problem}") from problem
    for source in (*filter(None, [params.filter]), *(overlay.expression for overlay in params.overlays)):
        expressions.compiled(source)
    return params


def is_authenticated(trigger: JSONObject) -> bool:
    """Whether one of a trigger's interceptors checks a secret."""
    parsed = map(parse_interceptor, trigger.get("interceptors", ()))
    return any(isinstance(params, _ForgeParams) and params.secret_ref for params in parsed)


async def intercept(
    trigger: JSONObject, event: Event, read_secret: SecretReader, list_references: ReferenceLister
) -> JSONObject:
    """Pass an event through a trigger's interceptors in order, and return the extensions that they have added."""
    extensions: JSONObject = {}
    for interceptor in trigger.get("interceptors", ()):
        params = parse_interceptor(interceptor)
        if isinstance(params, _CELParams):
            extensions |= _apply_cel(params, event, extensions)
        elif isinstance(params, _HeadParams):
            await _check_head(params.url, event, list_references)
        else:
            await _check_delivery(FORGES[interceptor["ref"]["name"]], params, event, read_secret)
    return extensions


async def authenticate(trigger: JSONObject, event: Event, read_secret: SecretReader) -> None:
    """Check every secret that a trigger's interceptors ask for. It does not need the event's parsed body."""
    for interceptor in trigger.get("interceptors", ()):
        if isinstance(params := parse_interceptor(interceptor), _ForgeParams):
            await _check_proof(FORGES[interceptor["ref"]["name"]], params, event, read_secret)


async def _check_proof(forge: Forge, params: _ForgeParams, event: Event, read_secret: SecretReader) -> None:
    if params.secret_ref:
        if not (shown := event.headers.get(forge.proof_header)):
            raise UnauthenticatedError(f"no {forge.proof_header} header set")
        secret = await read_secret(params.secret_ref.secret_name, params.secret_ref.secret_key)
        if not hmac.compare_digest(shown.encode(errors="replace"), forge.proof(secret, event.payload)):
            raise UnauthenticatedError(f"{forge.proof_header} does not match the webhook's secret")


async def _check_delivery(forge: Forge, params: _ForgeParams, event: Event, read_secret: SecretReader) -> None:
    await _check_proof(forge, params, event, read_secret)
    if params.event_types is not None and (kind := event.headers.get(forge.event_header)) not in params.event_types:
        raise FilteredError(f"event type {kind!r:.100} is not allowed")


async def _check_head(url: str, event: Event, list_references: ReferenceLister) -> None:
    """Ask the repository itself. A record of deliveries would not know a late one, and would end with the process."""
    ref, commit = event.body.get("ref"), event.body.get("after")
    if not (isinstance(ref, str) and ref.startswith("refs/heads/") and isinstance(commit, str)):
        raise FilteredError("the event is not a push to a branch")
    if (await list_references(url)).get(ref) != commit:
        raise FilteredError(f"{commit!r:.80} is no longer the head of {ref!r:.200}")


def _apply_cel(params: _CELParams, event: Event, extensions: JSONObject) -> JSONObject:
    try:
        is_wanted = not params.filter or expressions.evaluate(params.filter, event, extensions) is True
    except TriggerError as problem:  # such as a field that only events of another type have
        raise FilteredError(str(problem)) from problem
    if not is_wanted:
        raise FilteredError(f"expression {params.filter!r:.200} did not return true")
    added: JSONObject = {}
    for overlay in params.overlays:
        place, (*parents, last) = added, overlay.key.split(".")
        for parent in parents:
            if not isinstance(place.get(parent), dict):
                place[parent] = {}
            place = place[parent]
        place[last] = expressions.evaluate(overlay.expression, event, extensions)
    return added
