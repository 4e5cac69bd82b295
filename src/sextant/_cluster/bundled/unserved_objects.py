"""Deletes the objects of disabled kinds with their namespace, since the namespace controller cannot list them."""

from collections.abc import Awaitable, Callable, Sequence
from functools import cached_property

from sextant._cluster.bundled.kinds import SystemKinds
from sextant._systems.etcd.engine import DeleteRangeRequest, TxnRequest, prefix_end
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.crd.controller import CRDController
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit
from sextant._systems.kubernetes.apiserver.persistence.keys import namespace_prefix, resource_prefix
from sextant._systems.kubernetes.apiserver.server import ApiServer

_NAMESPACES = resource_prefix("", "namespaces", built_in=True)


class UnservedObjectSweeper:
    """A commit wrapper. It deletes the objects before the namespace, so that a crash in between leaves none behind."""

    def __init__(self, disabled: Sequence[SystemKinds], server: ApiServer, definitions: CRDController) -> None:
        self._disabled, self._server, self._definitions = disabled, server, definitions

    async def __call__(self, commit: Commit, transaction: Callable[[], Awaitable[int | None]]) -> int | None:
        if commit.new is None and commit.key.startswith(_NAMESPACES):
            await self._sweep(commit.key.removeprefix(_NAMESPACES).decode())
        return await transaction()

    @cached_property
    def _resources(self) -> list[tuple[str, str]]:
        crds = (crd for kinds in self._disabled for crd in kinds.definitions())
        return [(definition.group(crd), definition.plural(crd)) for crd in crds]

    async def _sweep(self, namespace: str) -> None:
        users_own = self._definitions.stored_names
        prefixes = [
            namespace_prefix(resource_prefix(group, plural, built_in=False), namespace)
            for group, plural in self._resources
            if self._server.registry.any_version(group, plural) is None and f"{plural}.{group}" not in users_own
        ]
        deletions = tuple(DeleteRangeRequest(prefix, prefix_end(prefix)) for prefix in prefixes)
        await self._server.engine.txn(TxnRequest((), deletions))
