"""The API client and informer caches of the Tekton reconcilers.

Each write waits until the cache shows it, so that the next reconcile does not repeat it.
"""

import base64
import copy
import math
import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

from sextant._cluster.addons.pipelines.fetches import Fetches, InProgressError
from sextant._cluster.addons.pipelines.git import GitRemote
from sextant._cluster.addons.pipelines.model.credentials import DOCKER_CONFIG, credential_files
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
from sextant._cluster.addons.pipelines.model.runs import RunError, condition_of, is_done, mark, owner_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import CodedError
from sextant._shared.images.remote.access import Access, parse_docker_config
from sextant._shared.images.remote.cluster_route import ClusterRoute
from sextant._shared.kube.apimachinery.meta import key_of, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS, SERVICEACCOUNTS, ResourceType
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.client.rest import RestClient

BY_OWNER = "owner"
OBJECT_NAME = re.compile(r"[a-z0-9][-a-z0-9.]*")
_RETRY_SECONDS = 2.0
# refusals that pass by themselves
_TRANSIENT = ("exceeded quota", "status unknown for quota", 'serviceaccount "default" not found')


@dataclass(frozen=True, slots=True)
class ResolverNamespaces:
    """The ``allowed-namespaces`` and ``blocked-namespaces`` of Tekton's cluster resolver."""

    allowed: Collection[str] = ()
    blocked: Collection[str] = ()

    def refusal(self, namespace: str) -> str:
        """Return why the resolver may not read from ``namespace``, or ""."""
        if namespace in self.blocked:
            return f"access to specified namespace {namespace} is blocked"
        if (self.allowed or "*" in self.blocked) and namespace not in self.allowed:
            return f"access to specified namespace {namespace} is not allowed"
        return ""


class Cluster:
    def __init__(
        self,
        client: RestClient,
        caches: dict[ResourceType, SharedInformer],
        events: EventRecorder,
        resolver_namespaces: ResolverNamespaces | None = None,
    ) -> None:
        self.resolver_namespaces = resolver_namespaces or ResolverNamespaces()
        self.registry_route: ClusterRoute | None = None
        self.client = client
        self.caches = caches
        self.events = events
        self.now = client.clock.now
        self.fetches = Fetches(client.clock)

    def children_of(self, run: JSONObject) -> list[JSONObject]:
        """Return the runs that a PipelineRun owns."""
        stores = (self.caches[resource].store for resource in (TASKRUNS, PIPELINERUNS))
        return [
            child
            for store in stores
            for child in store.by_index(BY_OWNER, f"{run['metadata']['namespace']}/{run['metadata']['uid']}")
        ]

    async def find(self, resource: ResourceType, name: str, namespace: str) -> JSONObject | None:
        """Get an object from the API server, bypassing the cache. Return None if it is missing or ``name`` is empty."""
        return await find(self.client, resource, name, namespace) if name else None

    async def create(self, resource: ResourceType, child: JSONObject, reason: str) -> JSONObject:
        """Create an object owned by a run, unless it exists.

        A permanent rejection raises ``RunError`` with ``reason``.
        """
        name, namespace = child["metadata"]["name"], child["metadata"]["namespace"]
        try:
            made = await self.client.create(
                resource, {"apiVersion": resource.api_version, "kind": resource.kind, **child}, namespace
            )
        except StatusError as problem:
            if is_already_exists(problem):
                made = await self.client.get(resource, name, namespace)
                if owner_of(made).get("uid") == owner_of(child)["uid"]:
                    return made
                if owner_of(made).get("name") == owner_of(child)["name"]:
                    raise  # left by a deleted run of this name, and about to be collected
            elif problem.code not in (400, 403, 413, 422) or any(text in str(problem) for text in _TRANSIENT):
                raise
            raise RunError(f"failed to create {resource.kind} {name!r}: {problem}", reason) from problem
        return await self._cached(resource, made)

    async def patch(self, resource: ResourceType, target: JSONObject, change: JSONObject) -> JSONObject:
        own = target["metadata"]
        return await self._cached(resource, await self.client.patch(resource, own["name"], change, own["namespace"]))

    async def secrets_of(self, run: JSONObject, *lists: str) -> list[JSONObject]:
        """Return the existing Secrets that a run's service account and pod template refer to.

        ``lists`` names the fields to read, such as ``imagePullSecrets``.
        """
        namespace, spec = run["metadata"]["namespace"], run["spec"].get("taskRunTemplate", run["spec"])
        account = await self.find(SERVICEACCOUNTS, spec.get("serviceAccountName") or "default", namespace) or {}
        names = [
            entry.get("name", "")
            for key in lists
            for holder in (spec.get("podTemplate", {}), account)
            for entry in holder.get(key) or ()
        ]
        return [secret for name in names if (secret := await self.find(SECRETS, name, namespace))]

    async def access_of(self, run: JSONObject) -> Access:
        """Return registry access with the same credentials as the run's steps."""
        files = credential_files(await self.secrets_of(run, "secrets", "imagePullSecrets"))
        credentials = parse_docker_config(files.get(DOCKER_CONFIG, "{}").encode(), "secrets")
        return Access(
            credentials, clock=self.client.clock, egress=egress_policy(self.client), cluster_route=self.registry_route
        )

    async def remote_of(self, source: JSONObject, url: str) -> GitRemote:
        """Return the repository ``url`` with the login in the basic-auth Secrets of ``source``'s service account.

        As for steps, an annotation without a scheme means HTTPS.
        """
        for secret in await self.secrets_of(source, "secrets"):
            annotations = secret["metadata"].get("annotations") or {}
            places = (place.rstrip("/") for name, place in annotations.items() if name.startswith("tekton.dev/git-"))
            if secret.get("type") == "kubernetes.io/basic-auth" and any(
                f"{url}/".startswith(f"{one}/" if "://" in one else f"https://{one}/") for one in places
            ):
                parts = ((secret.get("data") or {}).get(name, "") for name in ("username", "password"))
                login = ":".join(base64.b64decode(part).decode(errors="replace") for part in parts)
                return GitRemote(url, egress_policy(self.client), login)
        return GitRemote(url, egress_policy(self.client))

    async def secret_value(self, namespace: str, name: str, key: str) -> bytes:
        """Return one value of a Secret. Raise ``RunError`` if it is missing or empty."""
        secret = await self.find(SECRETS, name, namespace) if OBJECT_NAME.fullmatch(name) else None
        if not (value := base64.b64decode(((secret or {}).get("data") or {}).get(key, ""))):
            raise RunError(f"the secret {namespace}/{name} does not exist, or has no value for the key {key!r}")
        return value

    async def advance(
        self, resource: ResourceType, key: str, step: Callable[[JSONObject], Awaitable[float]]
    ) -> Result | None:
        """Reconcile the unfinished TaskRun or PipelineRun whose ``NAMESPACE/NAME`` is ``key``.

        ``step`` modifies a copy of the run and returns the Unix time at which to requeue it; the copy is then written
        to the API server. Return None if no requeue is needed.
        """
        seen = self.caches[resource].store.get(key)
        if seen is None or is_done(seen) or seen["metadata"].get("deletionTimestamp"):
            self.fetches.forget(resource.kind, key)
            return None
        run: JSONObject = {"kind": resource.kind, "status": {}, **copy.deepcopy(seen)}
        wake = math.inf
        if run["spec"].get("status") == f"{resource.kind}Pending":
            mark(
                run, None, run["spec"]["status"], f'{resource.kind} "{run["metadata"]["name"]}" is pending', self.now()
            )
        else:
            run["status"].setdefault("startTime", rfc3339(self.now()))
            wake = await self._attempt(run, step)
        await self._store(resource, seen, run)
        return None if is_done(run) or wake == math.inf else Result(max(wake - self.now(), 0.01))

    async def _attempt(self, run: JSONObject, step: Callable[[JSONObject], Awaitable[float]]) -> float:
        """Call the reconcile function ``step`` on a run, and return the Unix time at which to requeue it.

        A transient error is reported in the run's condition, and the run's timeout keeps running. The outcomes of
        the run's fetches are kept only while it waits for one.
        """
        is_waiting = False
        try:
            return await step(run)
        except InProgressError as progress:
            is_waiting = True
            has_spec = not run["status"].keys().isdisjoint(("taskSpec", "pipelineSpec"))
            if not has_spec and condition_of(run)["reason"] != "Pending":  # each change of reason is a new reconcile
                mark(run, None, f"Resolving{run['kind'].removesuffix('Run')}Ref", str(progress), self.now())
            return math.inf
        except (StatusError, CodedError) as problem:
            run["status"].pop("completionTime", None)
            mark(
                run,
                None,
                "ExceededResourceQuota" if "exceeded quota" in str(problem) else "Pending",
                str(problem),
                self.now(),
            )
            return self.now() + _RETRY_SECONDS
        finally:
            if not is_waiting:
                self.fetches.forget(run["kind"], key_of(run))

    async def _store(self, resource: ResourceType, seen: JSONObject, run: JSONObject) -> None:
        if run["metadata"] != seen["metadata"]:
            change = {key: run["metadata"].get(key) for key in ("resourceVersion", "labels", "annotations")}
            run["metadata"] = (await self.patch(resource, seen, {"metadata": change}))["metadata"]
        if run["status"] != seen.get("status"):
            await self._cached(resource, await self.client.update_status(resource, run))
        if (condition := condition_of(run))["reason"] != condition_of(seen)["reason"]:
            tell = self.events.warning if condition["status"] == "False" else self.events.normal
            tell(run, condition["reason"], condition["message"])

    async def _cached(self, resource: ResourceType, written: JSONObject) -> JSONObject:
        if resource in self.caches:
            await self.caches[resource].wait_for(written["metadata"]["resourceVersion"])
        return written
