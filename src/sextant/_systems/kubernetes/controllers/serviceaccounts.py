"""The ServiceAccount controller: ensures that every active namespace has a ``default`` ServiceAccount."""

from collections.abc import Iterator
from contextlib import contextmanager

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import NAMESPACES, SERVICEACCOUNTS
from sextant._systems.kubernetes.controllers.context import ControllerContext

NAME = "default"


class ServiceAccountController:
    """Creates the ``default`` ServiceAccount in each active namespace, and recreates it if it is deleted."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._recorder = context.recorder
        self._namespaces = context.informers.informer(NAMESPACES).store
        self._accounts = context.informers.informer(SERVICEACCOUNTS).store
        self.runner = Runner(
            "serviceaccount", self.sync, context.clock, concurrency=context.concurrency("serviceaccount")
        )
        self.runner.watch(context.informers.informer(NAMESPACES))
        self.runner.watch(
            context.informers.informer(SERVICEACCOUNTS),
            lambda account: [account["metadata"]["namespace"]] if account["metadata"]["name"] == NAME else [],
        )

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, namespace: str) -> Result | None:
        if not is_active(self._namespaces.get(namespace)) or f"{namespace}/{NAME}" in self._accounts:
            return None
        with creating_in_namespace(self._recorder, "ServiceAccount", namespace, NAME):
            await self._client.create(SERVICEACCOUNTS, {"metadata": {"name": NAME, "namespace": namespace}})
        return None


@contextmanager
def creating_in_namespace(recorder: EventRecorder, kind: str, namespace: str, name: str) -> Iterator[None]:
    """Wrap the creation of an object that every namespace gets. It may exist already, or the namespace may be ending.

    Any other refusal, such as by admission or quota, keeps the namespace's pods from starting. So it is also recorded
    as a FailedCreate event, which ``why`` quotes.
    """
    try:
        with suppress_status("AlreadyExists", "NamespaceTerminating"):
            yield
    except StatusError as error:
        missing = {"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": name}
        recorder.warning(missing, "FailedCreate", str(error))
        raise


def is_active(namespace: JSONObject | None) -> bool:
    """Whether objects may be created in a namespace."""
    return (
        namespace is not None
        and not namespace["metadata"].get("deletionTimestamp")
        and (namespace.get("status") or {}).get("phase", "Active") == "Active"
    )
