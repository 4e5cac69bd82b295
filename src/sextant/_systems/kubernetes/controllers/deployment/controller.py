"""The Deployment reconcile loop: reads the caches, calls the decision functions and writes."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import annotations, controller_of
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner, controller_key
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS, REPLICASETS
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.deployment import progress, revisions, scaling
from sextant._systems.kubernetes.controllers.ownership import (
    CONTROLLER_INDEX,
    ControllerRefManager,
    by_controller,
    candidates,
)

type ReplicaSets = list[JSONObject]


class NameTakenError(SextantError):
    """A new ReplicaSet's name collides with another object. The next attempt uses a different hash."""


@dataclass(slots=True)
class _Rollout:
    """The state of one Deployment sync: the Deployment with its new and old ReplicaSets."""

    deployment: JSONObject
    old: ReplicaSets
    new: JSONObject | None = None
    note: JSONObject | None = field(default=None)

    @property
    def sets(self) -> ReplicaSets:
        return self.old + ([self.new] if self.new else [])

    def replace(self, updated: JSONObject) -> None:
        name = updated["metadata"]["name"]
        if self.new is not None and self.new["metadata"]["name"] == name:
            self.new = updated
        self.old = [updated if replica_set["metadata"]["name"] == name else replica_set for replica_set in self.old]


class DeploymentController:
    """Reconciles Deployments: rolls out, scales and cleans up their ReplicaSets."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._recorder = context.recorder
        self._ref_manager = ControllerRefManager(context.client, DEPLOYMENTS, REPLICASETS)
        deployments = context.informers.informer(DEPLOYMENTS)
        sets, pod_informer = context.informers.informer(REPLICASETS), context.informers.informer(PODS)
        self._deployments, self._sets, self._pods = deployments.store, sets.store, pod_informer.store
        self._sets.add_index(CONTROLLER_INDEX, by_controller)
        self._pods.add_index(CONTROLLER_INDEX, by_controller)
        self.runner = Runner("deployment", self.sync, context.clock, concurrency=context.concurrency("deployment"))
        self.runner.watch(deployments)
        self.runner.watch(sets, controller_key(DEPLOYMENTS.kind))
        # Recreate waits for the last old pod to go, which changes no replica set.
        self.runner.watch(pod_informer, self._keys_of_pod, when=lambda _old, new: new is None)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        deployment = self._deployments.get(key)
        if deployment is None:
            return None
        selector = selector_from_label_selector(deployment["spec"].get("selector"))
        owned = await self._ref_manager.claim(deployment, selector, candidates(self._sets, deployment, selector))
        new = revisions.new_replica_set(deployment, owned)
        rollout = _Rollout(deployment, revisions.old_replica_sets(owned, new), new)
        if deployment["metadata"].get("deletionTimestamp"):
            return await self._write_counts(rollout)
        await self._note_pause(rollout)
        if deployment["spec"].get("paused") or scaling.needs_scaling(rollout.deployment, owned):
            return await self._resize(rollout)
        if scaling.is_rolling(deployment):
            return await self._roll(rollout)
        return await self._recreate(rollout)

    async def _note_pause(self, rollout: _Rollout) -> None:
        """Record a pause or resume in the status at once, which restarts the progress deadline."""
        found = progress.paused_conditions(rollout.deployment, self._clock.now())
        if found is not None:
            status = {**(rollout.deployment.get("status") or {}), "conditions": found}
            rollout.deployment = await self._client.update_status(DEPLOYMENTS, {**rollout.deployment, "status": status})

    async def _resize(self, rollout: _Rollout) -> Result | None:
        """Scale a Deployment's existing ReplicaSets to match ``spec.replicas``, without starting a rollout."""
        await self._sync_revision(rollout, create=False)
        deployment, old = rollout.deployment, rollout.old
        only = scaling.active_or_latest(rollout.new, old)
        if only is not None:
            await self._scale(rollout, only, scaling.replicas_of(deployment))
        elif scaling.is_saturated(deployment, rollout.new):
            for replica_set in old:
                await self._scale(rollout, replica_set, 0)
        elif scaling.is_rolling(deployment):
            sizes = scaling.proportional_sizes(deployment, rollout.sets)
            for other in rollout.sets:
                if other["metadata"]["name"] in sizes:
                    await self._scale(rollout, other, sizes[other["metadata"]["name"]])
        if deployment["spec"].get("paused"):
            await self._clean_up(rollout)
        return await self._write_counts(rollout)

    async def _roll(self, rollout: _Rollout) -> Result | None:
        await self._sync_revision(rollout, create=True)
        new = rollout.new
        assert new is not None
        if not await self._scale(rollout, new, scaling.new_size(rollout.deployment, rollout.sets, new)):
            sizes = scaling.old_sizes(rollout.deployment, rollout.sets, rollout.old, new)
            for replica_set in list(rollout.old):
                if replica_set["metadata"]["name"] in sizes:
                    await self._scale(rollout, replica_set, sizes[replica_set["metadata"]["name"]])
            if not sizes:
                await self._clean_up_if_complete(rollout)
        return await self._write_rollout_status(rollout)

    async def _recreate(self, rollout: _Rollout) -> Result | None:
        """The Recreate strategy: scale the new ReplicaSet up only after all old pods are gone."""
        await self._sync_revision(rollout, create=False)
        is_scaled = [
            await self._scale(rollout, replica_set, 0)
            for replica_set in list(rollout.old)
            if scaling.replicas_of(replica_set)
        ]
        if not any(is_scaled) and not self._has_old_pods(rollout):
            await self._sync_revision(rollout, create=True)
            assert rollout.new is not None
            if not await self._scale(rollout, rollout.new, scaling.replicas_of(rollout.deployment)):
                await self._clean_up_if_complete(rollout)
        return await self._write_rollout_status(rollout)

    def _has_old_pods(self, rollout: _Rollout) -> bool:
        return any(
            not pods.is_finished(pod)
            for replica_set in rollout.old
            for pod in self._pods.by_index(CONTROLLER_INDEX, replica_set["metadata"]["uid"])
        )

    async def _sync_revision(self, rollout: _Rollout, *, create: bool) -> None:
        """Update the revision numbers of the Deployment and of the ReplicaSet for its current pod template.

        If that ReplicaSet does not exist, it is created only if ``create`` is true.
        """
        revision = revisions.next_revision(rollout.old)
        if rollout.new is None:
            if not create:
                return
            rollout.new = await self._create_set(rollout, revision)
        else:
            await self._refresh_set(rollout, revision)
            if (
                conditions.find((rollout.deployment.get("status") or {}).get("conditions"), progress.PROGRESSING)
                is None
            ):
                name = rollout.new["metadata"]["name"]
                self._note_progress(rollout, "FoundNewReplicaSet", f'Found new replica set "{name}"')
        await self._set_revision(rollout)

    async def _refresh_set(self, rollout: _Rollout, revision: int) -> None:
        new, deployment = rollout.new, rollout.deployment
        assert new is not None
        wanted = revisions.updated_annotations(deployment, new, revision)
        min_ready = deployment["spec"].get("minReadySeconds") or 0
        if wanted != annotations(new) or min_ready != (new["spec"].get("minReadySeconds") or 0):
            updated = {
                **new,
                "metadata": {**new["metadata"], "annotations": wanted},
                "spec": {**new["spec"], "minReadySeconds": min_ready},
            }
            rollout.new = await self._client.update(REPLICASETS, updated)

    async def _set_revision(self, rollout: _Rollout) -> None:
        assert rollout.new is not None
        revision = annotations(rollout.new).get(revisions.REVISION, "")
        metadata = rollout.deployment["metadata"]
        if revision and annotations(rollout.deployment).get(revisions.REVISION) != revision:
            patch = {"metadata": {"annotations": {revisions.REVISION: revision}}}
            # Through the main endpoint, a changed annotation would increment the generation.
            rollout.deployment = await self._client.patch(
                DEPLOYMENTS, metadata["name"], patch, metadata["namespace"], subresource="status"
            )

    async def _create_set(self, rollout: _Rollout, revision: int) -> JSONObject:
        deployment = rollout.deployment
        maximum = scaling.replicas_of(deployment) + scaling.max_surge(deployment)
        wanted = revisions.make_replica_set(deployment, 0, revision, maximum)
        wanted["spec"]["replicas"] = scaling.new_size(deployment, rollout.old, wanted)
        name = wanted["metadata"]["name"]
        try:
            created = await self._client.create(REPLICASETS, wanted)
        except StatusError as exc:
            if is_already_exists(exc):
                return await self._existing_set(rollout, name)
            self._recorder.warning(
                deployment, "ReplicaSetCreateError", f'Failed to create new replica set "{name}": {exc}'
            )
            raise
        size = scaling.replicas_of(created)
        if size:
            self._recorder.normal(deployment, "ScalingReplicaSet", f"Scaled up replica set {name} from 0 to {size}")
        self._note_progress(rollout, "NewReplicaSetCreated", f'Created new replica set "{name}"')
        return created

    async def _existing_set(self, rollout: _Rollout, name: str) -> JSONObject:
        """Handle a ReplicaSet name collision.

        Return the existing ReplicaSet if it belongs to this Deployment; otherwise increment ``status.collisionCount``.
        """
        deployment = rollout.deployment
        metadata = deployment["metadata"]
        found = await self._client.get(REPLICASETS, name, metadata["namespace"])
        reference = controller_of(found)
        is_ours = reference is not None and reference["uid"] == metadata["uid"]
        if is_ours and revisions.same_template(found["spec"]["template"], deployment["spec"]["template"]):
            return found
        status = deployment.get("status") or {}
        status = {**status, "collisionCount": (status.get("collisionCount") or 0) + 1}
        await self._client.update_status(DEPLOYMENTS, {**deployment, "status": status})
        raise NameTakenError(
            f"replica set {name!r} exists and is not of deployment {metadata['name']!r}: trying another name"
        )

    def _note_progress(self, rollout: _Rollout, reason: str, message: str) -> None:
        if progress.has_deadline(rollout.deployment):
            rollout.note = progress.condition(progress.PROGRESSING, "True", reason, message, self._clock.now())

    async def _scale(self, rollout: _Rollout, replica_set: JSONObject, size: int) -> bool:
        """Scale a ReplicaSet and update its replica annotations. Returns whether its size changed."""
        deployment = rollout.deployment
        desired = scaling.replicas_of(deployment)
        noted = {
            revisions.DESIRED_REPLICAS: str(desired),
            revisions.MAX_REPLICAS: str(desired + scaling.max_surge(deployment)),
        }
        before = scaling.replicas_of(replica_set)
        current = annotations(replica_set)
        if before == size and noted.items() <= current.items():
            return False
        metadata = {**replica_set["metadata"], "annotations": {**current, **noted}}
        updated = {**replica_set, "metadata": metadata, "spec": {**replica_set["spec"], "replicas": size}}
        rollout.replace(await self._client.update(REPLICASETS, updated))
        if before == size:
            return False
        direction = "up" if size > before else "down"
        self._recorder.normal(
            deployment,
            "ScalingReplicaSet",
            f"Scaled {direction} replica set {metadata['name']} from {before} to {size}",
        )
        return True

    async def _clean_up_if_complete(self, rollout: _Rollout) -> None:
        if progress.is_complete(rollout.deployment, rollout.deployment.get("status") or {}):
            await self._clean_up(rollout)

    async def _clean_up(self, rollout: _Rollout) -> None:
        for replica_set in revisions.to_clean_up(rollout.deployment, rollout.old):
            metadata = replica_set["metadata"]
            options = DeleteOptions(uid=metadata["uid"], resource_version=metadata["resourceVersion"])
            with suppress_status(404):
                await self._client.delete(REPLICASETS, metadata["name"], metadata["namespace"], options=options)

    async def _write_counts(self, rollout: _Rollout) -> Result | None:
        status = progress.next_status(rollout.deployment, rollout.sets, rollout.new, self._clock.now())
        await self._write_status(rollout, status)
        return None

    async def _write_rollout_status(self, rollout: _Rollout) -> Result | None:
        if rollout.note is not None:
            old = rollout.deployment.get("status") or {}
            noted = conditions.with_condition(old.get("conditions"), rollout.note)
            rollout.deployment = {**rollout.deployment, "status": {**old, "conditions": noted}}
        now = self._clock.now()
        status = progress.rollout_status(rollout.deployment, rollout.sets, rollout.new, now)
        await self._write_status(rollout, status)
        return Result(after=progress.seconds_to_deadline(rollout.deployment, status, now))

    async def _write_status(self, rollout: _Rollout, status: JSONObject) -> None:
        cached = self._deployments.get(
            f"{rollout.deployment['metadata']['namespace']}/{rollout.deployment['metadata']['name']}"
        )
        if rollout.note is not None or cached is None or status != (cached.get("status") or {}):
            await self._client.update_status(DEPLOYMENTS, {**rollout.deployment, "status": status})

    def _keys_of_pod(self, pod: JSONObject) -> Iterable[str]:
        reference = controller_of(pod)
        if reference is None or reference["kind"] != REPLICASETS.kind:
            return ()
        namespace = pod["metadata"]["namespace"]
        replica_set = self._sets.get(f"{namespace}/{reference['name']}")
        owner = controller_of(replica_set) if replica_set else None
        return (f"{namespace}/{owner['name']}",) if owner else ()
