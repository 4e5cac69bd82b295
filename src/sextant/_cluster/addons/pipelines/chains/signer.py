"""Signs provenance with the builder's key, which is in its own namespace and never exposed to steps.

A registry on loopback takes writes only from its own machine. So among several control planes, the controller that
has the image signs it, whether or not it leads. Only the leader reports failures.
"""

import asyncio
import base64
import contextlib
import copy
import functools
import logging
from collections.abc import Iterator
from dataclasses import replace

from sextant._cluster.addons.pipelines.chains.provenance import built_images, provenance
from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
from sextant._cluster.addons.pipelines.model.runs import RunError, has_succeeded, owner_of
from sextant._cluster.addons.pipelines.pipelinerun.plan import Plan
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import CodedError, NotFoundError, UnavailableError, VerificationError
from sextant._shared.images.signing.attach import Form, attest, sign
from sextant._shared.images.signing.keys import PrivateKey, load_private_key
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.client.controller.runner import Result
from sextant._shared.kube.client.resources import SECRETS, ResourceType
from sextant._shared.wire.http.proxies import is_loopback

SIGNED = "chains.tekton.dev/signed"
PATIENCE_SECONDS = 600.0
"""How long after a run ends signing is retried while the registry or the key is unavailable."""

_PAUSE = Result(5.0)
_NEXT_TURN = Result(0.5)

logger = logging.getLogger("sextant.pipelines.chains")


class _BusyError(Exception):
    """Another run is being signed in one of a run's registries."""


class Signer:
    """Signs and uploads the provenance of finished runs. ``secret`` is the key's ``NAMESPACE/NAME``."""

    def __init__(self, cluster: Cluster, secret: str, form: Form) -> None:
        self._cluster = cluster
        self._secret = secret
        self._form: Form = form
        self._load_key = functools.lru_cache(maxsize=1)(load_private_key)
        self._in_use: set[str] = set()

    async def reconcile(self, resource: ResourceType, key: str) -> Result | None:
        if (run := self._unsigned(resource, key)) is None:
            return None
        is_recent = self._is_recent(run)
        outcome = "true"
        try:
            if not built_images(run):
                return None
            if not await self._sign(run):
                self._cluster.events.normal(run, "NotSigned", f"no provenance: there is no secret {self._secret}")
                return _PAUSE if is_recent else None
        except _BusyError:
            return _NEXT_TURN
        except (CodedError, RunError) as problem:
            self._cluster.events.warning(run, "SigningFailed", str(problem))
            may_be_elsewhere = isinstance(problem, NotFoundError) and self._cluster.registry_route is not None
            if (may_be_elsewhere or isinstance(problem, UnavailableError)) and is_recent:
                return _PAUSE
            outcome = "failed"
        await self._cluster.patch(resource, run, {"metadata": {"annotations": {SIGNED: outcome}}})
        return None

    async def sign_own_images(self, resource: ResourceType, key: str) -> Result | None:
        """Sign a run if its images are in this machine's registry. This is the part of a controller that stands by."""
        run = self._unsigned(resource, key)
        if run is None or not self._is_recent(run):
            return None
        try:
            if not any(is_loopback(image.host) for image in built_images(run)):
                return None
            if not await self._sign(run):
                return _PAUSE
        except _BusyError:
            return _NEXT_TURN
        except (CodedError, RunError) as problem:
            logger.info("%s is not signed on this machine: %s", key, problem)
            return _PAUSE
        await self._cluster.patch(resource, run, {"metadata": {"annotations": {SIGNED: "true"}}})
        return None

    def _unsigned(self, resource: ResourceType, key: str) -> JSONObject | None:
        run = self._cluster.caches[resource].store.get(key)
        return run if run and has_succeeded(run) and SIGNED not in (run["metadata"].get("annotations") or {}) else None

    def _is_recent(self, run: JSONObject) -> bool:
        return self._cluster.now() < parse_rfc3339(run["status"]["completionTime"]) + PATIENCE_SECONDS

    async def _sign(self, run: JSONObject) -> bool:
        """Sign a run's images. Return False if there is no key."""
        with self._turn(run):
            if (key := await self._key()) is None:
                return False
            await self._attest(run, key)
            return True

    @contextlib.contextmanager
    def _turn(self, run: JSONObject) -> Iterator[None]:
        """Reserve a run's registries, or raise ``_BusyError``. A registry that hangs thus occupies only one worker.

        Its images are reserved too: a tag of signatures is read, extended and written, and a registry may have aliases.
        """
        images = built_images(run)
        wanted = {image.host for image in images} | {f"{image.path}@{image.digest}" for image in images}
        if not wanted.isdisjoint(self._in_use):
            raise _BusyError
        self._in_use |= wanted
        try:
            yield
        finally:
            self._in_use -= wanted

    async def _key(self) -> PrivateKey | None:
        namespace, _, name = self._secret.partition("/")
        if (secret := await self._cluster.find(SECRETS, name, namespace)) is None:
            return None
        data = {key: base64.b64decode(text) for key, text in (secret.get("data") or {}).items()}
        pem, place = (
            data.get("x509.pem") or data.get("cosign.key", b""),
            f"cosign.key or x509.pem of secret {self._secret}",
        )
        return await asyncio.to_thread(self._load_key, pem, data.get("cosign.password", b""), place)

    async def _attest(self, run: JSONObject, key: PrivateKey) -> None:
        whole = self._pipeline_run(run) or run
        ended = run["status"]["completionTime"]
        parts = [
            child
            for child in self._descendants(whole)
            if has_succeeded(child) and child["status"]["completionTime"] <= ended
        ]
        statement = provenance(run, whole, parts)
        access = replace(await self._cluster.access_of(run), cluster_route=None)  # it must read where it writes
        for image in built_images(run):
            async with access.open(image) as repository:
                top = await repository.resolve()
                await sign(repository, top, key, self._form)
                await attest(repository, top, key, statement, self._form)

    def _descendants(self, run: JSONObject) -> list[JSONObject]:
        """Return the runs of a pipeline and of those nested in it. Raise if one is not what its pipeline asks for."""
        if not (members := self._members(run)):
            return []
        planned = Plan(copy.deepcopy(run), self._cluster.children_of(run), self._cluster.now()).planned_children()
        if others := [child["metadata"]["name"] for child in members if child not in planned]:
            raise VerificationError(f"the run {others[0]!r} is not what its pipeline asks for")
        return members + [nested for child in members for nested in self._descendants(child)]

    def _pipeline_run(self, run: JSONObject) -> JSONObject | None:
        """Return the PipelineRun that owns the TaskRun ``run``, or None.

        An owner reference is not enough, as anyone can set one: the PipelineRun must list the TaskRun too.
        """
        parent = self._cluster.caches[PIPELINERUNS].store.get(
            f"{run['metadata']['namespace']}/{owner_of(run).get('name')}"
        )
        members = {child["metadata"]["uid"] for child in self._members(parent)} if parent else set()
        return parent if run["kind"] == TASKRUNS.kind and run["metadata"]["uid"] in members else None

    def _members(self, run: JSONObject) -> list[JSONObject]:
        children = {child["metadata"]["name"]: child for child in self._cluster.children_of(run)}
        return [
            children[child_reference["name"]]
            for child_reference in run.get("status", {}).get("childReferences", ())
            if child_reference["name"] in children
        ]
