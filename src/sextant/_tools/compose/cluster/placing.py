"""Gives a session's project its namespace and record before a build or a deployment."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace

from sextant._cluster.images import open_build_cache
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import user_access
from sextant._shared.kube.client.kubeconfig import load
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.options import ServiceOptions
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.pipeline.placement import running, settle
from sextant._tools.project.records import read_record


@contextlib.asynccontextmanager
async def placed(session: Session, options: DevOptions) -> AsyncIterator[tuple[Target, BuildCache]]:
    """Give the project its namespace and record, and keep the names of all its services reserved."""
    record = session.record
    layout = session.layout
    cache = open_build_cache(layout, user_access(), session.output.build_progress)
    namespace = (record.instead_of or record.namespace) if record else "default"
    target = Target(layout, load([layout.kubeconfig]).client_config(), namespace)
    if isinstance(options, ServiceOptions):
        options = replace(options, reserves_all=True)
    with running(options, cache):
        target = await settle(session.client, options, target, cache, is_fixed=False)
        session.record = await read_record(session.client, options.name, target.namespace)
        yield target, cache
