"""The scale subresource: an autoscaling/v1 Scale view of its parent object.

The generic GET, PUT and PATCH handlers serve it through a store that reads and writes the parent.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, cast

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.field import FieldError, Path, invalid
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource, GroupVersionKind
from sextant._shared.kube.apimachinery.labels import SelectorError, selector_from_label_selector, selector_from_set
from sextant._shared.kube.apimachinery.managedfields import track_update
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.apimachinery.status import (
    StatusError,
    bad_request,
    conflict,
    internal,
    method_not_supported,
    not_found,
    page_not_found,
    unsupported_media_type,
)
from sextant._shared.kube.apimachinery.status import invalid as invalid_status
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain, validate_object_meta
from sextant._shared.kube.kinds import printers, schemas
from sextant._shared.kube.kinds.kinds import Resource
from sextant._shared.kube.kinds.strategies import Strategy, checks
from sextant._shared.kube.kinds.versions.profile import Quirk
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.handlers import patch, write
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies, reviewed_options
from sextant._systems.kubernetes.apiserver.handlers.read import transformed
from sextant._systems.kubernetes.apiserver.objects.contract import AdmissionHooks, Transform, WriteOptions, WriteResult
from sextant._systems.kubernetes.apiserver.objects.metadata import check_uid
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.objects.verbs import GenericStore
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.request.body import content_type
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import negotiate
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.subresources.scale_owners import copy_to_parent, copy_to_scale

KIND = GroupVersionKind("autoscaling", "v1", "Scale")
SCHEMA = "io.k8s.api.autoscaling.v1.Scale"
_BUILT_IN = (("apps", "deployments"), ("apps", "replicasets"), ("apps", "statefulsets"), ("", "replicationcontrollers"))
# What a patch finds if a custom resource has no replica count, so that leaving it alone differs from asking for 0.
_UNSET = -(2**31)
_OLDER_NOT_FOUND = {
    GroupResource("", "replicationcontrollers"): GroupResource("autoscaling", "replicationcontrollers/scale"),
    GroupResource("apps", "deployments"): GroupResource("apps", "deployments/scale"),
    GroupResource("apps", "replicasets"): GroupResource("apps", "replicasets/scale"),
}
_PATHS = {
    "specReplicasPath": ".spec.replicas",
    "statusReplicasPath": ".status.replicas",
    "labelSelectorPath": ".spec.selector",
}


@dataclass(frozen=True, slots=True)
class ScalePaths:
    """The field paths of the replica counts and selector in the parent object."""

    spec_replicas: tuple[str, ...]
    status_replicas: tuple[str, ...]
    selector: tuple[str, ...]

    @classmethod
    def of(cls, paths: JSONObject) -> ScalePaths:
        def parts(key: str) -> tuple[str, ...]:
            return tuple(str(paths.get(key) or "").strip(".").split(".")) if paths.get(key) else ()

        return cls(parts("specReplicasPath"), parts("statusReplicasPath"), parts("labelSelectorPath"))


class ScaleHandlers:
    """Handlers of the scale subresources. ``custom_paths`` supplies the field paths of custom resources."""

    def __init__(self, environment: HandlerDependencies, custom_paths: Callable[[Resource], JSONObject | None]) -> None:
        self._environment = environment
        self._custom_paths = custom_paths

    def install(self, routes: Routes) -> None:
        for group, plural in _BUILT_IN:
            routes.subresources[group, plural, "scale"] = self.handle
        routes.subresources["*", "*", "scale"] = self.handle

    async def handle(self, context: RequestContext, registered: RegisteredResource) -> Reply:
        resource = registered.resource
        is_built_in = (resource.group, resource.plural) in _BUILT_IN
        paths = _PATHS if is_built_in else self._custom_paths(resource)
        if paths is None:
            raise page_not_found()
        view = ScaleStore(context, registered, ScalePaths.of(paths), self._environment)
        match context.info.verb:
            case "get":
                accepted = negotiate(context.request.headers.get("accept"), transforms=True)
                scale = await view.get(context.info.namespace, context.info.name)
                return transformed(context, _as_resource(view, registered), scale, accepted)
            case "update":
                return await write.update(context, _as_resource(view, registered), self._environment)
            case "patch":
                if content_type(context) not in patch.accepted_types(registered):
                    raise unsupported_media_type(accepted=patch.accepted_types(registered))
                return await patch.patch(context, _as_resource(view, registered), self._environment)
        raise method_not_supported(registered.store.rules.group_resource, context.info.verb)


class ScaleStore:
    """A minimal store for Scale updates that reads and writes the parent object."""

    def __init__(
        self, context: RequestContext, parent: RegisteredResource, paths: ScalePaths, environment: HandlerDependencies
    ) -> None:
        self._context = context
        self._parent = parent
        self._paths = paths
        self._environment = environment
        self.rules = replace(parent.store.rules, zero_object=lambda: {"spec": {}, "status": {"replicas": 0}})

    async def get(self, namespace: str, name: str) -> JSONObject:
        try:
            parent = await self._parent.store.get(namespace, name)
        except StatusError as error:
            subresource = _OLDER_NOT_FOUND.get(self.rules.group_resource)
            if subresource and error.reason == "NotFound" and Quirk.SCALE_NOT_FOUND in self.rules.quirks:
                raise not_found(subresource, name) from error
            raise
        if _value(parent, self._paths.spec_replicas) is None:
            raise internal(f"{self._replicas_field} does not exist")
        return scale_of(parent, self._paths)

    @property
    def _replicas_field(self) -> str:
        path = ".".join(self._paths.spec_replicas)
        return f'the spec replicas field ".{path}"'

    async def update(
        self,
        namespace: str,
        name: str,
        transform: Transform,
        *,
        subresource: str = "",  # noqa: ARG002 - it is the scale, whatever the caller calls it
        allow_create: bool = False,
        options: WriteOptions,
    ) -> WriteResult:
        context = self._context
        told = reviewed_options(context)
        hooks = self._environment.admission.hooks(context, self._parent, dry_run=options.dry_run, options=told)

        async def scaled(parent: JSONObject | None) -> JSONObject:
            if parent is None:  # a scale never creates its parent, but older versions check the UID of a PUT first
                await transform(None)
                raise not_found(self.rules.group_resource, name)
            current = scale_of(parent, self._paths)
            if _value(parent, self._paths.spec_replicas) is None:
                current["spec"] = {"replicas": _UNSET}
            copy_to_scale(parent, current, self._paths.spec_replicas)
            wanted = await transform(copy(current))
            if context.info.verb == "update":
                check_uid(wanted, parent, self.rules.group_resource)
            self._track(wanted, current, options.field_manager)
            await hooks.mutate(wanted, current)
            self._check(wanted, parent)
            copy_to_parent(wanted, parent, self._paths.spec_replicas)
            # A custom resource's own validation refuses a negative count.
            return (apply_scale if self._parent.typed else _with_scale)(parent, wanted, self._paths)

        written = await self._parent.store.update(
            namespace,
            name,
            scaled,
            subresource="scale",
            allow_create=allow_create and context.info.verb == "update",
            options=replace(options, admission=_ValidatedAsScale(hooks, self._paths), field_manager=""),
        )
        return WriteResult(scale_of(written.object, self._paths), gone=written.gone)

    def _track(self, wanted: JSONObject, current: JSONObject, manager: str) -> None:
        """Record the manager of an update. An apply has none here, since it has recorded its own."""
        if manager:
            now, version = meta.rfc3339(self._context.clock.now()), current["apiVersion"]
            track_update(
                wanted, current, manager=manager, api_version=version, schema=_schema(), now=now, subresource="scale"
            )

    def _check(self, wanted: JSONObject, parent: JSONObject) -> None:
        if _value(wanted, ("spec", "replicas")) == _UNSET:
            raise bad_request(f"{self._replicas_field} cannot be empty")
        if self._parent.typed and meta.uid(wanted) not in {"", meta.uid(parent)}:
            resource = self._parent.resource
            text = f"UID in precondition: {meta.uid(wanted)}, UID in object meta: {meta.uid(parent)}"
            subresource = GroupResource(resource.group, f"{resource.plural}/scale")
            raise conflict(subresource, meta.name(parent), f"Precondition failed: {text}")
        if self._parent.typed and Quirk.SCALE_VALIDATES_METADATA in self.rules.quirks:
            _check_metadata(wanted)


@dataclass(frozen=True, slots=True)
class _ValidatedAsScale:
    """The admission of the parent's update: validating plug-ins see the Scale of what will be stored."""

    hooks: AdmissionHooks
    paths: ScalePaths

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        """Do nothing: the client's Scale has been mutated already."""

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> None:
        assert new is not None
        assert old is not None
        await self.hooks.validate(scale_of(new, self.paths), scale_of(old, self.paths))


def scale_of(parent: JSONObject, paths: ScalePaths) -> JSONObject:
    """Return the autoscaling/v1 Scale of a scalable object, such as a Deployment.

    ``paths`` locates the replica counts and the selector in ``parent``.
    """
    metadata = parent["metadata"]
    kept = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
    status: JSONObject = {"replicas": _number(parent, paths.status_replicas)}
    selector = _selector(_value(parent, paths.selector))
    if selector:
        status["selector"] = selector
    replicas = _number(parent, paths.spec_replicas)
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {key: metadata[key] for key in kept if key in metadata},
        "spec": {"replicas": replicas} if replicas else {},
        "status": status,
    }


def apply_scale(parent: JSONObject, scale: JSONObject, paths: ScalePaths) -> JSONObject:
    """Return the scaled object ``parent`` with its replica count, located by ``paths``, set from ``scale``.

    A resourceVersion in the Scale is a precondition of the update.

    Raises:
        StatusError: 422, replicas is negative or not a number.

    """
    replicas = (scale.get("spec") or {}).get("replicas") or 0
    if not isinstance(replicas, int) or replicas < 0:
        raise _invalid(meta.name(parent), replicas)
    return _with_scale(parent, scale, paths)


def _with_scale(parent: JSONObject, scale: JSONObject, paths: ScalePaths) -> JSONObject:
    node: JSONObject = parent
    for key in paths.spec_replicas[:-1]:
        node = node.setdefault(key, {})
    node[paths.spec_replicas[-1]] = _value(scale, ("spec", "replicas")) or 0
    version = meta.resource_version(scale)
    if version:
        parent["metadata"]["resourceVersion"] = version
    return parent


def _check_metadata(scale: JSONObject) -> None:
    if errors := validate_object_meta(
        scale["metadata"], namespaced=True, name_fn=dns1123_subdomain, path=Path("metadata")
    ):
        errors += checks.not_negative(scale.get("spec") or {}, ["replicas"], Path("spec"))
        raise invalid_status(GroupKind("autoscaling", "Scale"), meta.name(scale), errors)


def _invalid(name: str, replicas: Any) -> StatusError:
    errors: list[FieldError] = [invalid(Path("spec").child("replicas"), replicas, "must be greater than or equal to 0")]
    return invalid_status(GroupKind("autoscaling", "Scale"), name, errors)


def _value(obj: JSONObject, path: tuple[str, ...]) -> Any:
    value: Any = obj if path else None
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _number(obj: JSONObject, path: tuple[str, ...]) -> int:
    value = _value(obj, path)
    return value if isinstance(value, int) else 0


def _selector(value: Any) -> str:
    """Return a selector as a string, given a string, a LabelSelector or a label map."""
    if isinstance(value, str):
        return value
    if not isinstance(value, dict):
        return ""
    try:
        if "matchLabels" in value or "matchExpressions" in value:
            return str(selector_from_label_selector(value))
        return str(selector_from_set(value))
    except SelectorError:
        return ""


def _as_resource(view: ScaleStore, parent: RegisteredResource) -> RegisteredResource:
    resource = replace(
        parent.resource,
        group="autoscaling",
        version="v1",
        kind="Scale",
        list_kind="ScaleList",
        subresources=(),
        schema=SCHEMA,
        has_status=False,
        allow_create_on_update=False,
    )
    return RegisteredResource(
        resource=resource,
        store=cast("GenericStore", view),
        schema=_schema,
        strategy=Strategy(namespaced=resource.namespaced, has_status=False),
        columns=partial(printers.columns, KIND),
        row=partial(printers.row, KIND),
        defaults=_fill_zero_values,
    )


@cache
def _schema() -> Schema:
    return compile_schema(schemas.definition(SCHEMA), schemas.resolve)


def _fill_zero_values(scale: JSONObject) -> None:
    """Spell a Scale as Go does, where a count of 0 is absent from the spec and present in the status."""
    if not _value(scale, ("spec", "replicas")):
        scale["spec"] = {}
    scale["status"] = {"replicas": 0, **(scale.get("status") or {})}
