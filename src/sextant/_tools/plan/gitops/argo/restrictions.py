"""The AppProjects that may forbid a change, and the settings of ``argocd-cm`` that bear on it. They are only named."""

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.gitops.argo.specs import GROUP, ApplicationSpec, parse
from sextant._tools.plan.gitops.walk import Commit, Outcome
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.report import Unchecked

_SETTINGS = "argocd-cm"
_SYNC_SETTINGS = ("resource.exclusions", "resource.customizations.ignoreDifferences", "resource.customizations.health")
_EVERYTHING = [{"group": "*", "kind": "*"}]
_OWN_CLUSTER = {"name": "in-cluster", "server": "https://kubernetes.default.svc"}


def not_evaluated(head: Commit, base: Commit, writer: Writer) -> Iterator[Unchecked]:
    for ref in writer.written:
        if (ref.kind, ref.name) == ("ConfigMap", _SETTINGS):
            yield Unchecked("Argo CD's settings", "how they change the Applications was not evaluated", ref)
    for ref, outcome in head.items():
        if (ref.group, ref.kind) == (GROUP, "Application") and not outcome.error:
            yield from _of_application(outcome, base.get(ref), writer)


def _of_application(outcome: Outcome, before: Outcome | None, writer: Writer) -> Iterator[Unchecked]:
    """Yield the gaps for the restrictions of Argo CD that an Application was not checked against.

    What an Application deploys already has passed its project, so only new objects and specs count for that.
    """
    ref = outcome.ref
    own = writer.kinds.by_ref(outcome.rendered.objects, outcome.policy.namespace)
    written = [one for one in own if one in writer.written]
    created = [one for one in written if writer.written[one] == "created"]
    name = str(outcome.owner["spec"].get("project") or "default")
    spec = parse(outcome.owner["spec"], ApplicationSpec)
    is_moved = (
        not before or bool(before.error) or _claims(parse(before.owner["spec"], ApplicationSpec)) != _claims(spec)
    )
    if created or (ref in writer.written and is_moved):
        project = writer.stored(ObjectRef("AppProject", ref.namespace, name, GROUP))
        if not project and name != "default":
            yield Unchecked("AppProjects", f"its project {name} was not found, and may forbid the change", ref)
        elif project and not _surely_allows(project.get("spec"), spec, created):
            yield Unchecked("AppProjects", f"its project {name} may forbid the change", ref)
    settings = writer.stored(ObjectRef("ConfigMap", ref.namespace, _SETTINGS))
    if settings and written and (keys := _keys_about({one.kind for one in written}, settings)):
        yield Unchecked("Argo CD's settings", f"it was synced without {listing(keys)} of {_SETTINGS}", ref)


def _claims(spec: ApplicationSpec) -> object:
    """Return the settings that a project restricts."""
    return spec.project, spec.destination, spec.repositories


def _surely_allows(project: Any, spec: ApplicationSpec, created: list[ObjectRef]) -> bool:
    """Whether a project allows the sources, the namespaces and the new objects. A rule with ``!`` leaves it open."""
    if not isinstance(project, dict) or project.get("syncWindows") or project.get("permitOnlyProjectScopedClusters"):
        return False
    repositories = [str(one) for one in _listed(project.get("sourceRepos"))]
    destinations = _listed(project.get("destinations"))
    if "!" in f"{repositories}{destinations}":
        return False
    for url in (one.removesuffix(".git") for one in spec.repositories):
        if not any(_covers(one.removesuffix(".git"), url) for one in repositories):
            return False
    cluster = {"name": spec.destination.name, "server": spec.destination.server}
    if cluster.items() & _OWN_CLUSTER.items():
        cluster = _OWN_CLUSTER
    for namespace in {spec.destination.namespace, *(ref.namespace for ref in created if ref.namespace)}:
        if not any(
            _has_match(destinations, {"namespace": namespace, key: cluster[key]}) for key in cluster if cluster[key]
        ):
            return False
    return all(_allows_kind(project, ref) for ref in created)


def _covers(pattern: str, url: str) -> bool:
    """Match a repository's address. Unless it is alone, a single ``*`` does not cross a slash."""
    is_as_deep = pattern == "*" or "**" in pattern or pattern.count("/") == url.count("/")
    return is_as_deep and fnmatchcase(url, pattern)


def _allows_kind(project: JSONObject, ref: ObjectRef) -> bool:
    scope, default = ("namespace", _EVERYTHING) if ref.namespace else ("cluster", [])
    allowed = _listed(project.get(f"{scope}ResourceWhitelist", default))
    unnamed = [rule for rule in allowed if isinstance(rule, dict) and not rule.get("name")]
    kind = {"group": ref.group, "kind": ref.kind}
    return _has_match(unnamed, kind) and not _has_match(_listed(project.get(f"{scope}ResourceBlacklist")), kind)


def _has_match(rules: list[Any], wanted: dict[str, str]) -> bool:
    for rule in rules:
        if isinstance(rule, dict) and all(fnmatchcase(text, str(rule.get(key, ""))) for key, text in wanted.items()):
            return True
    return False


def _listed(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def _keys_about(kinds: set[str], settings: JSONObject) -> list[str]:
    keys = []
    for key, text in (settings.get("data") or {}).items():
        names_kind = key.endswith(".all") or not kinds.isdisjoint(re.findall(r"[A-Za-z\d]+", f"{key} {text}"))
        if key == "resource.inclusions" or (key.startswith(_SYNC_SETTINGS) and names_kind):
            keys.append(key)
    return keys
