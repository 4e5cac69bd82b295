"""Reads a snapshot of the source cluster. What the user may not see becomes a gap, and Secrets are redacted at once."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial

import orjson

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.cache.sharing import share_equal_values
from sextant._shared.kube.client.discovery import Discovery, RESTMapper
from sextant._shared.kube.client.exec_plugin import ExecPluginError
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES, NODES, PODS, SECRETS, ResourceType
from sextant._shared.kube.client.response_status import is_expired
from sextant._shared.kube.client.rest import EVERYTHING, RestClient, Selection
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.plan.admission_inputs import READ_EVERYWHERE, uncopied_inputs
from sextant._tools.plan.model import Gap, PlanError, Snapshot
from sextant._tools.plan.read_only import read_only
from sextant._tools.plan.redaction import RELEASE_TYPE, Redactor, only
from sextant._tools.plan.skipped import Skipped

__all__ = ["FORBIDDEN", "MAX_NODES", "MAX_OBJECTS", "MAX_PODS", "read_only", "read_snapshot"]


MAX_PODS = 50_000
MAX_NODES = 2_000
MAX_OBJECTS = 500_000
FORBIDDEN = "forbidden"
"""The reason of a gap that more rights would close."""

_PAGE_SIZE = 500
_CONCURRENCY = 12
_PATIENCE_SECONDS = 20
"""The wait for the first reply, and for a page of an extension API."""
_LEFT_OUT = {"events", "events.events.k8s.io", "leases.coordination.k8s.io", "componentstatuses"}
_ESSENTIAL_GROUPS = {"", "apps", "batch", "policy", "discovery.k8s.io", "apiextensions.k8s.io"}
_SECRET_SELECTIONS = (
    Selection(fields=f"type!={RELEASE_TYPE}"),
    Selection(fields=f"type={RELEASE_TYPE}", labels="status!=superseded"),
)
_SCHEDULING_FIELDS = (
    "nodeName", "priority", "priorityClassName", "affinity", "tolerations", "overhead", "resources", "hostNetwork",
)  # fmt: skip


async def read_snapshot(
    client: RestClient,
    *,
    context: str,
    default_namespace: str,
    namespaces: Sequence[str],
    wanted: Sequence[str],
    redactor: Redactor,
    progress: Callable[[str], None],
) -> Snapshot:
    """Read ``namespaces``, or all that are readable if none is named, and the ``wanted`` ones that a change touches.

    Raises:
        PlanError: the cluster is unreachable or too large, the login fails, or a named namespace is forbidden.

    """
    snapshot = Snapshot(context, {}, client.clock.now(), default_namespace)
    cluster = f'the cluster of context "{context}"' if context else "the cluster"
    try:
        await _Reader(read_only(client), snapshot, redactor, progress).read(namespaces, wanted)
    except ExecPluginError as error:
        raise PlanError(f"cannot sign in to {cluster}: {error}") from error
    except (TransportError, TimeoutError) as error:
        raise PlanError(f"cannot reach {cluster}: {_reason(error)}") from error
    except orjson.JSONDecodeError as error:
        raise PlanError(f"{cluster} does not answer in JSON: check the server's URL and any proxy") from error
    except StatusError as error:
        if error.code == 401:
            raise PlanError(f"{cluster} refuses your login, which may have expired: sign in again") from error
        raise PlanError(f"cannot read {cluster}: {_reason(error)}") from error
    redactor.allow(meta.name(obj) for items in snapshot.objects.values() for obj in items)
    return snapshot


class _Reader:
    """Reads the source cluster into one snapshot."""

    def __init__(
        self, client: RestClient, snapshot: Snapshot, redactor: Redactor, progress: Callable[[str], None]
    ) -> None:
        self._client = client
        self._snapshot = snapshot
        self._redactor = redactor
        self._progress = progress
        self._gaps: dict[tuple[str, str], str] = {}
        self._skipped = Skipped()
        self._total = 0
        self._next_progress = client.clock.monotonic()

    async def read(self, named: Sequence[str], wanted: Sequence[str]) -> None:
        snapshot = self._snapshot
        reply = await self._client.request("GET", "/version", timeout_seconds=_PATIENCE_SECONDS)
        snapshot.version = orjson.loads(reply.body)
        mapper = await Discovery(self._client).mapper()
        pods = await self._count(PODS)
        if named or pods is None:
            snapshot.namespaces = await self._choose_namespaces(named, wanted)
        else:
            _check_limit(pods, MAX_PODS, "pods")
            _check_limit(await self._count(NODES) or 0, MAX_NODES, "nodes")
        snapshot.served = [resource.type for resource in mapper]
        await _each(self._read_resource, self._copied(mapper))
        snapshot.objects = {kind: snapshot.objects[kind] for kind in snapshot.served if snapshot.of(kind)}
        if snapshot.namespaces is not None:
            snapshot.other_pods = None if pods is None or pods > MAX_PODS else await self._other_pods()
        if not snapshot.of(NAMESPACES):
            names = snapshot.namespaces or {meta.namespace(obj) for items in snapshot.objects.values() for obj in items}
            found = await _each(self._namespace, sorted(filter(None, names)))
            snapshot.objects[NAMESPACES] = list(filter(None, found))
        snapshot.gaps = [Gap(*key, reason) for key, reason in sorted(self._gaps.items())] + self._skipped.gaps()
        if snapshot.namespaces is not None and "kube-system" not in snapshot.namespaces:
            await self._read_node_groups()
        if snapshot.namespaces is not None:
            await self._read_admission_inputs()

    async def _read_admission_inputs(self) -> None:
        """Add the parameters and settings that policies read in other namespaces. What is forbidden stays absent."""
        for resource, namespace, selection in list(uncopied_inputs(self._snapshot)):
            with suppress_status(403, 404):
                found = await self._list(resource, namespace, selection, partial(self._kept, resource))
                known = self._snapshot.of(resource)
                uids = set(map(meta.uid, known))
                self._snapshot.objects[resource] = known + [obj for obj in found if meta.uid(obj) not in uids]

    async def _read_node_groups(self) -> None:
        """Add the Cluster Autoscaler's status, which concerns the pods of every namespace."""
        with suppress_status(403, 404):
            status = await self._client.get(CONFIGMAPS, "cluster-autoscaler-status", "kube-system")
            self._snapshot.objects.setdefault(CONFIGMAPS, []).append(self._kept(CONFIGMAPS, status))

    async def _count(self, resource: ResourceType, namespace: str = "") -> int | None:
        """Count objects without reading them; None if that is forbidden."""
        with suppress_status(403):
            return _size(await self._client.list(resource, namespace, limit=1))
        return None

    async def _namespace(self, name: str) -> JSONObject | None:
        with suppress_status(403, 404):
            return await self._client.get(NAMESPACES, name)
        return None

    async def _choose_namespaces(self, named: Sequence[str], wanted: Sequence[str]) -> tuple[str, ...]:
        """Return the namespaces to copy: the candidates whose pods are readable."""
        candidates = [*(named or [self._snapshot.default_namespace]), *wanted]
        if not named:
            with suppress_status(403):
                candidates += map(meta.name, await self._list(NAMESPACES, "", EVERYTHING, dict))
        names = list(dict.fromkeys(filter(None, candidates)))
        counts = dict(zip(names, await _each(lambda name: self._count(PODS, name), names), strict=True))
        readable = tuple(name for name in names if counts[name] is not None)
        if refused := [name for name in (named if readable else names) if name not in readable]:
            raise PlanError(f'you may not list pods in namespace "{refused[0]}": name those that you may view with -n')
        self._gaps |= {("pods", name): FORBIDDEN for name in wanted if name and name not in readable}
        _check_limit(sum(filter(None, counts.values())), MAX_PODS, "pods")
        return readable

    def _copied(self, mapper: RESTMapper) -> list[list[ResourceType]]:
        """Return the versions of each resource to copy, the preferred one first, and note the APIs that are down."""
        versions: dict[str, list[ResourceType]] = {}
        for resource in mapper:
            kind = resource.type
            is_left_out = kind.group_resource in _LEFT_OUT or kind.group.endswith("metrics.k8s.io")
            if "list" in resource.verbs and not is_left_out and kind.api_version not in mapper.failed_groups:
                versions.setdefault(kind.group_resource, []).append(kind)
        for api_version in mapper.failed_groups:
            self._note_down(api_version.partition("/")[0])
        return list(versions.values())

    def _note_down(self, group: str) -> None:
        self._gaps[f"*.{group}", ""] = "its API server is unavailable"

    async def _read_resource(self, versions: list[ResourceType]) -> None:
        """Read the first version that can be listed. The stored one can be while a conversion webhook is down."""
        failures = []
        for resource in versions:
            try:
                self._snapshot.objects[resource] = await self._objects(resource)
            except (StatusError, TimeoutError) as error:
                code = error.code if isinstance(error, StatusError) else 504
                if resource.group in _ESSENTIAL_GROUPS:
                    raise
                if code == 401:  # an aggregated API may refuse a login that is still good
                    await self._count(PODS)
                failures.append((code, _reason(error)))
            else:
                return
        code, reason = failures[0]
        if code in {502, 503}:
            self._note_down(versions[0].group)
        else:
            self._gaps[versions[0].group_resource, ""] = reason

    async def _objects(self, resource: ResourceType) -> list[JSONObject]:
        objects: list[JSONObject] = []
        is_limited = resource.namespaced and resource.group_resource not in READ_EVERYWHERE
        scopes = (is_limited and self._snapshot.namespaces) or ("",)
        for namespace in scopes:
            try:
                for selection in _SECRET_SELECTIONS if resource == SECRETS else (EVERYTHING,):
                    objects += await self._list(resource, namespace, selection, lambda obj: self._kept(resource, obj))
            except StatusError as error:
                if error.code != 403:
                    raise
                self._gaps[resource.group_resource, namespace] = FORBIDDEN
        return _without_old_releases(objects) if resource == SECRETS else objects

    def _kept(self, resource: ResourceType, obj: JSONObject) -> JSONObject:
        obj["apiVersion"] = resource.api_version
        obj["kind"] = resource.kind
        if meta.controller_of(obj):
            obj["metadata"].pop("managedFields", None)
        if resource == CONFIGMAPS and "release" in (obj.get("data") or ()):
            labels = meta.labels(obj)
            if labels.get("owner") == "helm" or labels.get("OWNER") == "TILLER":  # these releases hold Secrets too
                obj["data"]["release"] = self._redactor.release(obj["data"]["release"]) or ""
        return self._redactor.secret(obj) if resource == SECRETS else obj

    async def _other_pods(self) -> list[JSONObject]:
        fields = ["spec.nodeName!=", "status.phase!=Succeeded", "status.phase!=Failed"]
        fields += [f"metadata.namespace!={name}" for name in self._snapshot.namespaces or ()]
        return await self._list(PODS, "", Selection(fields=",".join(fields)), _for_scheduling)

    async def _list(
        self, resource: ResourceType, namespace: str, selection: Selection, keep: Callable[[JSONObject], JSONObject]
    ) -> list[JSONObject]:
        """List page by page. If the continue token expires, list again without pages, as client-go's pager does."""
        items: list[JSONObject] = []
        token = ""
        limit = _PAGE_SIZE
        patience = None if resource.group in _ESSENTIAL_GROUPS else _PATIENCE_SECONDS
        while True:
            try:
                async with timeout(self._client.clock, patience):
                    page = await self._client.list(
                        resource, namespace, selection=selection, limit=limit, continue_token=token
                    )
            except StatusError as error:
                if not token or not is_expired(error):
                    raise
                self._total -= len(items)
                items = []
                token = ""
                limit = 0
                continue
            page["items"] = self._skipped.sift(resource, page.get("items") or ())
            _check_limit(self._total + _size(page), MAX_OBJECTS, "objects or more")
            if found := page.get("items"):
                for obj in map(keep, found):  # neighbouring pods are mostly equal, and most of a cluster's size
                    items.append(share_equal_values(obj, items[-1]) if items and resource == PODS else obj)
                self._total += len(found)
                self._show_progress()
            if not (token := page.get("metadata", {}).get("continue", "")):
                return items

    def _show_progress(self) -> None:
        """Report how many objects were read, at most once a second: each report is a line in the log of a CI job."""
        if (now := self._client.clock.monotonic()) >= self._next_progress:
            self._next_progress = now + 1
            noun = "object" if self._total == 1 else "objects"
            self._progress(f"Reading the cluster: {self._total:,} {noun} so far")


async def _each[T](work: Callable[..., Awaitable[T]], items: Iterable[object]) -> list[T]:
    """Run ``work`` on a few items at a time. The first error cancels the rest and is raised alone."""
    slots = asyncio.Semaphore(_CONCURRENCY)

    async def run(item: object) -> T:
        async with slots:
            return await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run(item)) for item in items]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [task.result() for task in tasks]


def _size(page: JSONObject) -> int:
    return len(page.get("items") or ()) + int(page.get("metadata", {}).get("remainingItemCount") or 0)


def _check_limit(count: int, limit: int, what: str) -> None:
    if count > limit:
        raise PlanError(
            f"the copy would have {count:,} {what}, and the limit is {limit:,}: "
            "name only the namespaces that matter with -n"
        )


def _reason(error: Exception) -> str:
    return "no answer in time" if isinstance(error, TimeoutError) else " ".join(str(error).split())[:300]


def _without_old_releases(secrets: list[JSONObject]) -> list[JSONObject]:
    """Keep only the latest and the last deployed revision of each Helm release."""
    kept: list[JSONObject] = []
    histories: dict[tuple[str, str], list[JSONObject]] = {}
    for secret in secrets:
        labels = meta.labels(secret)
        if secret.get("type") == RELEASE_TYPE and labels.get("version", "").isdecimal():
            histories.setdefault((meta.namespace(secret), labels.get("name", "")), []).append(secret)
        else:
            kept.append(secret)
    for history in histories.values():
        history.sort(key=lambda secret: int(meta.labels(secret)["version"]))
        deployed = [secret for secret in history if meta.labels(secret).get("status") == "deployed"]
        kept += {meta.name(secret): secret for secret in (*deployed[-1:], history[-1])}.values()
    return kept


def _for_scheduling(pod: JSONObject) -> JSONObject:
    """Cut a pod down to what decides whether another one fits beside it."""
    spec = only(pod["spec"], *_SCHEDULING_FIELDS)
    for key, containers in only(pod["spec"], "containers", "initContainers").items():
        spec[key] = [only(one, "name", "image", "resources", "ports", "restartPolicy") for one in containers]
    metadata = only(pod["metadata"], "name", "namespace", "uid", "labels", "creationTimestamp", "deletionTimestamp")
    status = only(pod.get("status") or {}, "phase", "startTime")
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
