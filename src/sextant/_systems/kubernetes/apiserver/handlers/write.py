"""POST and PUT of whole objects."""

import dataclasses

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.kinds.versions.profile import Quirk
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.handlers.cohorts import Cohort, StagedAdmission
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies, write_options
from sextant._systems.kubernetes.apiserver.handlers.read import transformed
from sextant._systems.kubernetes.apiserver.objects.metadata import check_namespace, check_uid
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.request.body import fill_defaults, read_resource
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import form_of
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS


async def create(ctx: RequestContext, registered: RegisteredResource, environment: HandlerDependencies) -> Response:
    # A caller in this process goes alone, so that the order of a simulation's steps does not depend on its load.
    cohort = Cohort() if ctx.request.peer.address == IN_PROCESS else environment.creates
    with cohort:
        await cohort.end_stage()
        accepted = form_of(ctx, registered)
        options = write_options(ctx, registered, environment, "CreateOptions")
        obj = await read_resource(ctx, registered)
        await ctx.slicer.run(fill_defaults, obj, registered)
        await cohort.end_stage()
        options = dataclasses.replace(options, admission=StagedAdmission(options.admission, cohort))
        stored = await registered.store.create(obj, namespace=ctx.info.namespace, options=options)
    return await ctx.slicer.run(transformed, ctx, registered, stored, accepted, 201)


async def update(ctx: RequestContext, registered: RegisteredResource, environment: HandlerDependencies) -> Response:
    """Handle PUT of an object or its status or finalize subresource.

    Creates the object if the kind allows create on update.
    """
    accepted = form_of(ctx, registered)
    options = write_options(ctx, registered, environment, "UpdateOptions")
    obj = await read_resource(ctx, registered)
    await ctx.slicer.run(fill_defaults, obj, registered)
    obj.setdefault("metadata", {})
    check_name(obj, ctx.info.name)
    check_namespace(obj, namespaced=registered.resource.namespaced, namespace=ctx.info.namespace)

    rules = registered.store.rules
    may_create = registered.resource.allow_create_on_update and not ctx.info.subresource
    is_conflict_if_missing = Quirk.UID_BEFORE_NOT_FOUND in rules.quirks and bool(meta.uid(obj))

    async def replace(old: JSONObject | None) -> JSONObject:
        if old is None:
            if not is_conflict_if_missing:
                await environment.require_create(ctx)
            check_uid(obj, {}, rules.group_resource)
        return copy(obj)

    written = await registered.store.update(
        ctx.info.namespace,
        ctx.info.name,
        replace,
        subresource=ctx.info.subresource,
        allow_create=may_create or is_conflict_if_missing,
        options=options,
    )
    return await ctx.slicer.run(transformed, ctx, registered, written.object, accepted, 201 if written.created else 200)


def check_name(obj: JSONObject, name: str) -> None:
    """Check that the object's name matches the name in the URL.

    Raises:
        StatusError: 400, they differ.

    """
    own = meta.name(obj)
    if own != name:
        raise status.bad_request(f"the name of the object ({own}) does not match the name on the URL ({name})")
