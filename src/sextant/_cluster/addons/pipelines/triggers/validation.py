"""Validation of the objects of Tekton Triggers, and of GitPollers."""

from collections.abc import Callable

from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._cluster.addons.pipelines.triggers.event import TriggerError
from sextant._cluster.addons.pipelines.triggers.interceptors import is_authenticated, parse_interceptor
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS, GITPOLLERS, TEMPLATES, TRIGGERS
from sextant._cluster.addons.pipelines.triggers.poller import interval_of
from sextant._cluster.addons.pipelines.triggers.templates import check_bindings, check_template
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.admission import DeniedError
from sextant._shared.kube.apimachinery.labels import SelectorError, selector_from_label_selector


def check_spec(kind: str, spec: JSONObject, warn: Callable[[str], None]) -> None:
    """Raise ``DeniedError`` if the spec of an object of that kind is invalid."""
    try:
        if kind == EVENTLISTENERS.kind:
            _check_listener(spec, warn)
        elif kind == GITPOLLERS.kind:
            _check_poller(spec)
        elif kind == TRIGGERS.kind:
            _check_trigger(spec)
        elif kind == TEMPLATES.kind:
            check_template(spec)
        else:
            check_bindings(spec.get("params", []))
    except (TriggerError, GitError, SelectorError) as problem:
        raise DeniedError(str(problem)) from problem


def _check_listener(spec: JSONObject, warn: Callable[[str], None]) -> None:
    if "labelSelector" in spec:
        selector_from_label_selector(spec["labelSelector"])
    _check_entries(spec)
    if spec.get("resources"):
        warn("spec.resources has no effect: the pipelines controller serves all EventListeners itself")
    for index, entry in enumerate(spec.get("triggers", ())):
        if "triggerRef" not in entry and not is_authenticated(entry):
            warn(f"spec.triggers[{index}] has no secretRef: whoever reaches the listener can start it")


def _check_poller(spec: JSONObject) -> None:
    parse_url(spec["url"])
    interval_of(spec)
    _check_entries(spec)
    if wrong := [pattern for pattern in spec.get("refs", ()) if not pattern.startswith(("refs/heads/", "refs/tags/"))]:
        raise TriggerError(f"refs: {wrong[0]!r} begins with neither refs/heads/ nor refs/tags/")
    if any(map(is_authenticated, spec["triggers"])):
        raise TriggerError("triggers: the events of a poller have no signature that a secretRef could check")


def _check_entries(spec: JSONObject) -> None:
    if not spec.get("triggers") and "labelSelector" not in spec:
        raise TriggerError("triggers: expected at least one")
    for entry in spec.get("triggers", ()):
        if "triggerRef" not in entry:
            _check_trigger(entry)
        elif others := sorted(entry.keys() - {"name", "triggerRef"}):
            raise TriggerError(f"triggers: {others[0]} cannot be used with triggerRef")


def _check_trigger(trigger: JSONObject) -> None:
    template = trigger.get("template", {})
    if ("ref" in template) == ("spec" in template):
        raise TriggerError("template: expected exactly one of ref, spec")
    if "spec" in template:
        check_template(template["spec"])
    inline = [binding for binding in trigger.get("bindings", ()) if "ref" not in binding]
    if not all({"name", "value"} <= binding.keys() for binding in inline):
        raise TriggerError("bindings: expected either ref, or name and value")
    check_bindings(inline)
    for interceptor in trigger.get("interceptors", ()):
        parse_interceptor(interceptor)
