"""A Cluster in a thread of its own, for tests with blocking clients, subprocesses or an event loop of their own."""

import asyncio
import logging
from collections.abc import Coroutine, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.rest import JSON, MERGE_PATCH, RestClient
from sextant._shared.kube.client.warnings import WarningReporter
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes, load_nodes
from sextant._tools.simulation.outcomes import load_pod_rules
from sextant._tools.simulation.settling import SETTLE_SECONDS
from sextant._tools.testkit.manifests import apply_object

if TYPE_CHECKING:
    from sextant._shared.kube.client.controller.operator import Operator
    from sextant._tools.testkit.operator import RunningOperator

_log = logging.getLogger("sextant.testing")
type Manifest = JSONObject | Path | str


class BackgroundCluster:
    """A test cluster in its own thread: ``with BackgroundCluster() as cluster``.

    Options are those of ClusterOptions. ``nodes`` may also be a number or a file, and ``pod_rules`` a file.
    With ``api_only`` they add to an API server alone.
    """

    def __init__(self, *, api_only: bool = False, **options: Any) -> None:
        if isinstance(nodes := options.get("nodes"), int | str | Path):
            options["nodes"] = default_nodes(nodes) if isinstance(nodes, int) else load_nodes(nodes)
        if isinstance(rules := options.get("pod_rules"), str | Path):
            options["pod_rules"] = load_pod_rules(rules)
        create_options = ClusterOptions.api_only if api_only else ClusterOptions
        self._cluster = Cluster(create_options(**{**options, "listen": True}))
        self._loop: Future[asyncio.AbstractEventLoop] = Future()
        self._stack = ExitStack()
        self.operators: list[RunningOperator] = []

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stop: Future[None] = Future()
            stop.set_running_or_notify_cancel()
            thread = stack.enter_context(ThreadPoolExecutor(1, "sextant-cluster"))
            ended: Future[Any] = thread.submit(asyncio.run, self._serve(stop))
            stack.callback(ended.result)  # raises what has failed in the cluster
            stack.callback(stop.set_result, None)
            wait([self._loop, ended], return_when=FIRST_COMPLETED)
            if not ended.done():
                self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def kubeconfig(self) -> Path:
        """The path of the administrator's kubeconfig."""
        return self._cluster.kubeconfig

    def call(self, method: str, path: str, body: JSONObject | None = None) -> JSONObject:
        """Send one API request as the administrator. A PATCH body is a merge patch. A failure raises StatusError."""
        content_type = MERGE_PATCH if method == "PATCH" else JSON
        return self._run(self._cluster.client().call(method, path, body=body, content_type=content_type))

    def apply(self, *manifests: Manifest) -> list[JSONObject]:
        """Apply objects, YAML or JSON files, and folders of them, in order. Returns once any CRDs are served."""
        return self._run(_apply(self._cluster.client(), [obj for manifest in manifests for obj in _objects(manifest)]))

    def advance(self, seconds: float, timeout: float = SETTLE_SECONDS) -> None:
        """Skip ``seconds`` of the cluster's time, running everything that becomes due, and then settle."""
        self._run(self._cluster.advance(seconds, timeout))

    def settle(self, timeout: float = SETTLE_SECONDS) -> None:
        """Wait until the controllers, the scheduler and the nodes are idle, or raise NotSettledError."""
        self._run(self._cluster.settle(timeout))

    def lose_node(self, name: str) -> None:
        """Cut a simulated node off. The control plane notices once the node's grace period has passed."""
        self._run(self._cluster.lose_node(name))

    def restore_node(self, name: str) -> None:
        """Reconnect a lost node."""
        self._run(self._cluster.restore_node(name))

    def now(self) -> float:
        """Return the cluster's Unix time."""
        return self._cluster.clock.now()

    def start(self, operator: Operator, *, rbac: bool = False, strict: bool = True) -> RunningOperator:
        """Install an operator's CRDs and run it until the cluster ends. Returns a handle to it once it is idle.

        With ``rbac``, it reconciles with the rights that its manifests grant, not with the administrator's.
        Unless ``strict`` is false, an unexpected exception of its functions fails the test.
        """
        own_client = None
        if rbac:
            manifests = operator.deployment_manifests("unused")
            self.apply(*(manifest for manifest in manifests if "Role" in manifest["kind"]))
            groups = ("system:serviceaccounts", "system:serviceaccounts:default", "system:authenticated")
            own_client = self._cluster.client(f"system:serviceaccount:default:{operator.name}", groups)
        skipped = max((earlier.skipped_seconds for earlier in self.operators), default=0.0)
        running: RunningOperator = import_module("sextant._tools.testkit.operator").RunningOperator(
            operator, self._cluster.client(), self._run, own_client, skipped, strict=strict
        )
        self._stack.callback(running.stop)
        self.operators.append(running)
        running.start()
        return running

    def _run[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        return asyncio.run_coroutine_threadsafe(work, self._loop.result()).result()

    async def _serve(self, stop: Future[None]) -> None:
        async with self._cluster:
            self._loop.set_result(asyncio.get_running_loop())
            await asyncio.wrap_future(stop)


def _objects(manifest: Manifest) -> Iterator[JSONObject]:
    if isinstance(manifest, dict):
        yield from manifest["items"] if manifest.get("kind") == "List" else [manifest]
    elif (path := Path(manifest)).is_dir():
        for file in sorted(path.iterdir()):
            if file.suffix in {".yaml", ".yml", ".json"}:
                yield from _objects(file)
    else:
        for document in filter(None, yamlio.load_all(path.read_bytes())):
            if not isinstance(document, dict):
                raise SextantError(f"{path} holds {document!r:.40}, which is no object")
            yield from _objects(document)


async def _apply(client: RestClient, objects: list[JSONObject]) -> list[JSONObject]:
    discovery = Discovery(client)
    client = replace(client, transport=WarningReporter(client.transport, _log.warning))
    return [await apply_object(client, discovery, obj, "pytest") for obj in objects]
