"""``wait``: polls objects until each meets the condition."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import jsonpath
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import Selection
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import Target, qualified, refuse_names_with_selectors, resolve, scope
from sextant._tools.cli.output import show

# What is looked at is an object, or None where there is none.
Wish = Callable[[JSONObject | None], bool]

POLL_SECONDS = 0.2
FORMS = "delete, create, condition=NAME[=VALUE], jsonpath='{PATH}'[=VALUE]"


def _is_there(obj: JSONObject | None) -> bool:
    return obj is not None


def _is_gone(obj: JSONObject | None) -> bool:
    return obj is None


_EXISTENCE: dict[str, Wish] = {"create": _is_there, "delete": _is_gone}


def parse_wish(text: str) -> Wish:
    """Parse a ``--for`` value into a predicate. The error for an invalid one lists the accepted forms."""
    if text in _EXISTENCE:
        return _EXISTENCE[text]
    kind, _, rest = text.partition("=")
    if kind == "condition" and rest:
        name, _, value = rest.partition("=")
        return lambda obj: _condition(obj, name).lower() == (value or "true").lower()
    match = re.fullmatch(r"(\{.*\})(?:=(.*))?", rest) if kind == "jsonpath" else None
    if match is None:
        raise click.UsageError(f"--for: {text!r} is none of {FORMS}")
    return _path_wish(match[1], match[2])


def _path_wish(path: str, value: str | None) -> Wish:
    try:
        template = jsonpath.compile_template(path)
    except jsonpath.JSONPathError as error:
        raise click.UsageError(f"--for: {error}") from error
    wanted = value.strip("'\"") if value is not None else None

    def holds(obj: JSONObject | None) -> bool:
        found = template.render(obj) if obj is not None else ""
        return found == wanted if wanted is not None else found != ""

    return holds


def _condition(obj: JSONObject | None, name: str) -> str:
    """Return a condition's status if it applies to the object's current generation, else ""."""
    status = (obj or {}).get("status") or {}
    for condition in status.get("conditions") or ():
        if str(condition["type"]).lower() == name.lower():
            generation = (obj or {}).get("metadata", {}).get("generation", 0)
            observed = condition.get("observedGeneration") or status.get("observedGeneration") or generation
            return str(condition["status"]) if observed >= generation else ""
    return ""


@dataclass(frozen=True, slots=True)
class WaitRequest:
    """The flags of ``wait``."""

    wish: Wish
    timeout: float = 30.0
    selector: str = ""
    field_selector: str = ""
    all: bool = False
    all_namespaces: bool = False


async def wait_for(session: Session, words: tuple[str, ...], request: WaitRequest) -> int:
    deadline = session.clock.monotonic() + request.timeout
    targets = await resolve(session, words)
    refuse_names_with_selectors(targets, request.selector, request.field_selector)
    while True:
        found = [obj for target in targets for obj in await _named(session, target, request)]
        if found or request.wish is _is_gone:
            break
        if request.wish is not _is_there:
            raise click.ClickException("no matching resources found")
        if session.clock.monotonic() >= deadline:
            raise click.ClickException("timed out waiting for the condition")
        await session.clock.sleep(POLL_SECONDS)
    wishes = [await _wish_for(session, *one, request) for one in found]
    for (target, namespace, name), wish in zip(found, wishes, strict=True):
        label = qualified(target.type, name)
        while not wish(await _look(session, target, namespace, name, request)):
            if session.clock.monotonic() >= deadline:
                raise click.ClickException(f"timed out waiting for the condition on {target.type.plural}/{name}")
            await session.clock.sleep(POLL_SECONDS)
        show(f"{label} condition met")
    return exit_codes.OK


async def _wish_for(session: Session, target: Target, namespace: str, name: str, request: WaitRequest) -> Wish:
    """Return the wish for one object. A deletion is that of the present object: a successor of its name is another."""
    if request.wish is not _is_gone:
        return request.wish
    first = await _look(session, target, namespace, name, request)
    return lambda obj: first is None or obj is None or obj["metadata"].get("uid") != first["metadata"].get("uid")


async def _named(session: Session, target: Target, request: WaitRequest) -> list[tuple[Target, str, str]]:
    namespace = scope(target, session.namespace, all_namespaces=request.all_namespaces)
    if target.names:
        return [(target, namespace, name) for name in target.names]
    if not (request.selector or request.field_selector or request.all):
        raise click.ClickException("resource(s) were provided, but no name was specified")
    selection = Selection(request.selector, request.field_selector, metadata_only=True)
    pages = session.client.list_pages(target.type, namespace, selection=selection)
    metadata = [obj["metadata"] async for page in pages for obj in page["items"]]
    return [(target, meta.get("namespace", ""), meta["name"]) for meta in metadata]


async def _look(session: Session, target: Target, namespace: str, name: str, request: WaitRequest) -> JSONObject | None:
    """Fetch the object. A missing one gives None when waiting for creation or deletion, and is an error otherwise."""
    try:
        return await session.client.get(target.type, name, namespace)
    except StatusError as error:
        if is_not_found(error) and request.wish in _EXISTENCE.values():
            return None
        raise
