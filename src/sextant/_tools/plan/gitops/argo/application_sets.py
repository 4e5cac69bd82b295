"""An ApplicationSet as a unit, which renders Applications."""

from collections import Counter
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.patch import merge
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.argo.generators import Generators, kind_of
from sextant._tools.plan.gitops.argo.specs import FINALIZER, GROUP, SetSpec, parse
from sextant._tools.plan.gitops.argo.templates import Templates
from sextant._tools.plan.gitops.model import Policy, Rendered, RenderError, Scope, Step, Unit, digest
from sextant._tools.plan.report import Unchecked

_GENERATED_BY = "plan.sextant.dev/application-set"
"""On the copy this annotation stands for an owner reference, which would need the uid of an object yet to be made."""


class ApplicationSets:
    """The ApplicationSet controller."""

    group_kind = (GROUP, "ApplicationSet")

    def mark_of(self, live: JSONObject) -> str:
        owner = meta.controller_of(live) or {}
        name = owner["name"] if owner.get("kind") == "ApplicationSet" else meta.annotations(live).get(_GENERATED_BY)
        return f"{meta.namespace(live)}/{name}" if name else ""

    def policy(self, owner: JSONObject) -> Policy:
        allowed = parse(owner.get("spec"), SetSpec).sync_policy.applications_sync
        return Policy(
            "argocd-applicationset-controller",
            meta.namespace(owner),
            replaces=lambda _application: True,
            adjusts=_updated,
            prunes=lambda _application: allowed in ("sync", "create-delete"),
            cascades=lambda _application: True,
            mark=meta.key_of(owner),
        )

    async def unit(self, owner: JSONObject, scope: Scope) -> Unit:
        spec = parse(owner.get("spec"), SetSpec)
        ref = ObjectRef.of(owner)
        applications = await generate(spec, ref.namespace, scope)
        not_checked = [Unchecked(f"a part of {ref}", reason, ref) for reason in _not_checked(spec)]

        async def render() -> Rendered:
            return Rendered([Step([_marked(application, ref.name) for application in applications])], not_checked)

        return Unit(digest(meta.key_of(owner), owner["spec"], applications), render)


async def generate(spec: SetSpec, namespace: str, scope: Scope) -> list[JSONObject]:
    templates = Templates(is_go=spec.go_template, options=spec.go_template_options)
    generators = Generators(scope, templates)
    applications = []
    for generator in spec.generators:
        own = parse(generator[kind_of(generator)].get("template", {}), dict[str, JSONObject], "a generator's template")
        template = merge.apply(spec.template, _without_empty(own))
        for parameters in await generators.parameters(generator):
            patch = files.mapping(templates.expand(spec.template_patch, parameters).encode(), "templatePatch")
            applications.append(_application(templates.expand(template, parameters), patch, spec, namespace))
    for name, count in Counter(map(meta.name, applications)).items():
        if count > 1:
            raise RenderError(f"it generates {count} Applications with the name {name}")
    return applications


def _application(template: JSONObject, patch: JSONObject, spec: SetSpec, namespace: str) -> JSONObject:
    metadata = template.setdefault("metadata", {})
    if not metadata.get("finalizers") and not spec.sync_policy.preserve_resources_on_deletion:
        metadata["finalizers"] = [FINALIZER]
    match merge.apply(template, patch):
        case {"metadata": {"name": str(name)} as patched, "spec": dict(fields)} if name:
            return {
                "apiVersion": f"{GROUP}/v1alpha1",
                "kind": "Application",
                "metadata": {**patched, "namespace": namespace},
                "spec": {**fields, "project": template.get("spec", {}).get("project", "")},
            }
    raise RenderError("it generates an Application without a name or a spec")


def _without_empty(template: JSONObject) -> JSONObject:
    """Drop the fields of a generator's template that are only there because the schema requires them."""
    return {
        key: _without_empty(value) if isinstance(value, dict) else value for key, value in template.items() if value
    }


def _updated(desired: JSONObject, live: JSONObject) -> JSONObject:
    """Return the live Application with the fields that the controller writes."""
    annotations = meta.annotations(live) | meta.annotations(desired)
    if meta.controller_of(live):
        del annotations[_GENERATED_BY]
    written = {"labels": meta.labels(desired), "annotations": annotations, "finalizers": meta.finalizers(desired)}
    return {**live, "metadata": live["metadata"] | written, "spec": desired["spec"]}


def _marked(application: JSONObject, owner: str) -> JSONObject:
    return merge.apply(application, {"metadata": {"annotations": {_GENERATED_BY: owner}}})


def _not_checked(spec: SetSpec) -> Iterator[str]:
    if spec.ignore_application_differences or spec.sync_policy.applications_sync in ("create-only", "create-delete"):
        yield "its Applications were updated in full, although it keeps some of their live fields"
    if spec.strategy.get("type") == "RollingSync":
        yield "its Applications were not synced in the order of its RollingSync"
