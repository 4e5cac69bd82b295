"""The subject of a trial of manifests or of a chart: some workloads of a cluster."""

from collections.abc import Callable, Iterable, Sequence

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.remote.access import secret_credentials
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.apply.journal import revert
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CRONJOBS, JOBS, PODS, SECRETS, ResourceType
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._shared.kube.kinds.helm_hooks import hook_events
from sextant._systems.kubernetes.controllers.job.planning import is_finished
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import containers, is_live
from sextant._tools.plan import gaps
from sextant._tools.plan.changes.argo_hooks import is_created_anew
from sextant._tools.plan.changes.helm import Release
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.programs import Exit
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.report import Report, Unchecked
from sextant._tools.trial import secret_values
from sextant._tools.trial.data import Data, copy_data, left_out
from sextant._tools.trial.originals import Originals
from sextant._tools.trial.recorder import OWNERS, Recorder
from sextant._tools.trial.scope import WORKLOAD_KINDS, as_pod
from sextant._tools.trial.sealed_cluster import SealedCluster
from sextant._tools.trial.seeding import Seed, create_like, seed
from sextant._tools.trial.states import live_pods, ref_of, states_of, workload_of
from sextant._tools.trial.subject import Setting
from sextant._tools.trial.volumes import Volumes, host_paths_of

_NOT_RESTORED = ("CustomResourceDefinition", "Job", "Namespace", "PersistentVolume", "PersistentVolumeClaim")
_MAX_NEIGHBOURS = 20
_POLL_SECONDS = 0.1
_DONE = Exit(0, "")


class Workloads:
    """The workloads that a simulated ``transition`` concerns. With ``real``, the planned cluster is this machine's."""

    is_project = False
    _cluster: SealedCluster
    _recorder: Recorder
    _setting: Setting

    def __init__(
        self,
        change: Manifests | Release,
        transition: Transition,
        report: Report,
        source: RestClient | None,
        real: Layout | None,
    ) -> None:
        self._change = change
        self._report = report
        self._real = real
        self._transition = transition
        self._namespace = change.namespace or transition.source.default_namespace
        self._originals = Originals(transition, source, is_local=real is not None)
        self._written = {write.object for write in report.changes} | {one.object for one in report.restarts}
        self._graph = self._originals.graph()
        self._concerned = self._graph.scope(self._written, ())
        self._scope: set[ObjectRef] = set()
        self._running_images: dict[str, str] = {}
        self._saved: dict[ObjectRef, tuple[ResourceType, JSONObject | None]] = {}
        """The sealed cluster's objects from just before the change."""

    @property
    def whole(self) -> ObjectRef:
        return ObjectRef("Namespace", "", self._namespace)

    @property
    def is_empty(self) -> bool:
        return not self._concerned

    @property
    def has_scheduled_jobs(self) -> bool:
        return any(ref.kind == "CronJob" for ref in self._concerned)

    def secrets(self) -> Sequence[str]:
        workloads = (*(obj for _, obj in self._originals.of(self._scope)), *self._originals.new_workloads())
        variables = (
            variable for obj in workloads for one in containers(as_pod(obj)) for variable in one.spec.get("env") or ()
        )
        return list(secret_values.of_variables((one["name"], one.get("value") or "") for one in variables))

    async def prepare(self, cluster: SealedCluster, recorder: Recorder) -> Setting:
        self._cluster = cluster
        self._recorder = recorder
        self._setting = Setting(self._namespace, has_data=self._real is not None)
        scope = await self._choose_scope()
        namespaces = self._namespaces(scope)
        seeds = await self._originals.surroundings(namespaces, self._written)
        if self._real:
            cluster.images.add_logins(secret_credentials(obj for kind, obj in seeds if kind == SECRETS))
        self._setting.gaps += await seed(cluster.client, seeds)
        await self._take_in(scope)
        self._note_doubts()
        if not self._real and not self._cluster.enforces_memory_limits:
            self._note_memory_limits()
        return self._setting

    async def _choose_scope(self) -> set[ObjectRef]:
        """Grow the scope until the Secrets of all its namespaces are read, since those name hosts too."""
        scope: set[ObjectRef] = set()
        while True:
            has_read = await self._originals.read_secrets(self._namespaces(scope))
            self._graph = self._originals.graph()
            self._concerned = self._graph.scope(self._written, ())
            scope = self._graph.scope(self._written, self._transition.applied.named)
            if not has_read:
                return scope if self._real else scope | self._graph.jobs_that_call(scope)

    def _namespaces(self, scope: Iterable[ObjectRef]) -> set[str]:
        return {self._namespace, *(ref.namespace for ref in (*scope, *self._written))} - {""}

    async def _take_in(self, workloads: set[ObjectRef]) -> None:
        """Add workloads to the scope, with their data and with what is known of them."""
        setting = self._setting
        snapshot = self._transition.source
        self._scope |= workloads
        pods = {ref: own for ref, own in live_pods(snapshot.of(PODS)).items() if ref in workloads}
        owners = (obj for kind, obj in self._originals.of(workloads) if kind in OWNERS)
        setting.real_pods |= pods
        setting.real_states |= states_of(pods, owners)
        setting.absent_hosts = self._graph.hosts_without(self._scope)
        self._running_images |= _running_images(pod for own in pods.values() for pod in own)
        self._cluster.images.prefer(self._running_images)
        volumes = Volumes(snapshot, self._cluster, self._real)
        data = [one for one in volumes.of(self._originals.of(workloads), pods) if not _is_in(one, setting.data)]
        setting.data += data
        setting.gaps += volumes.gaps
        if self._real:
            writers = {user for one in data if one.is_written for user in one.users}
            uids = [meta.uid(pod) for workload in writers for pod in pods.get(workload, ())]
            setting.gaps += await copy_data(self._cluster, self._real, data, uids)

    def _note_doubts(self) -> None:
        for gap in self._report.not_checked:
            if gap.object and gap.what == gaps.WAITING_PODS:
                self._setting.doubts[gap.object] = gap.reason
        copied = [one.source for one in self._setting.data if one.source]
        for obj in self._originals.new_workloads():
            ref = ObjectRef.of(obj)
            if paths := [path for path in host_paths_of(obj) if not any(map(path.is_relative_to, copied))]:
                known = {path for _, old in self._originals.of({ref}) for path in host_paths_of(old)}
                if new := [path for path in paths if path not in known]:
                    self._setting.doubts[ref] = f"its new host path {new[0]} is empty in the copy"
            if (obj["spec"].get("updateStrategy") or {}).get("type") == "OnDelete" and ref in self._written:
                self._setting.gaps.append(Unchecked("the run", "its pods are replaced only once they are deleted", ref))

    def _note_memory_limits(self) -> None:
        """Without cgroups, the copy cannot show what a changed limit does in another cluster."""
        for obj in self._originals.new_workloads():
            ref = ObjectRef.of(obj)
            former = [_memory_limits(old) for _, old in self._originals.of({ref})]
            if (limits := _memory_limits(obj)) and limits not in former and ref in self._written:
                self._setting.gaps.append(left_out("its new memory limit, which needs root or delegated cgroups", ref))

    async def start(self) -> Exit:
        await self._create(self._scope)
        if self._real is None and isinstance(self._change, Release):
            hooks = self._originals.install_hooks(self._change.name, self._namespace)
            self._setting.gaps += await seed(self._cluster.client, hooks)
        return _DONE

    async def _create(self, workloads: set[ObjectRef]) -> None:
        seeds = (self._to_start(kind, obj) for kind, obj in self._originals.of(workloads))
        self._setting.gaps += await seed(self._cluster.client, filter(None, seeds))

    def _to_start(self, resource: ResourceType, obj: JSONObject) -> Seed | None:
        """Let no finished work run again, unless its results are missing from the copy."""
        if resource == PODS and not is_live(obj):
            return None
        if resource == JOBS and is_finished(obj) and (self._real or not obj["status"].get("succeeded")):
            return resource, obj | {"spec": obj["spec"] | {"suspend": True}}
        return resource, obj

    async def widen(self) -> bool:
        namespaces = {ref.namespace for ref in self._scope}
        others = {ref for ref in self._graph.serving(namespaces) if ref not in self._scope}
        if not others or len(others) > _MAX_NEIGHBOURS:
            return False
        await self._take_in(others)
        await self._create(others)
        return True

    async def run_scheduled_jobs(self) -> Exit:
        client = self._cluster.client
        minute = int(client.clock.now() // 60) + len(self._recorder.runs)  # a name as a CronJob gives, and a new one
        scheduled = {ref for ref in self._concerned if ref.kind == "CronJob"}
        await self._delete_jobs(lambda job: ref_of(job) in scheduled)
        for ref in scheduled:
            if cron_job := await find(client, CRONJOBS, ref.name, ref.namespace):
                spec = cron_job["spec"]["jobTemplate"]["spec"]
                await client.create(JOBS, {"metadata": {"name": f"{ref.name}-{minute}"}, "spec": spec}, ref.namespace)
        return _DONE

    async def _delete_jobs(self, is_unwanted: Callable[[JSONObject], bool]) -> None:
        for job in filter(is_unwanted, self._recorder.objects(JOBS)):
            await self._delete(JOBS, ObjectRef.of(job))

    async def _delete(self, resource: ResourceType, ref: ObjectRef, grace_seconds: int | None = None) -> None:
        with suppress_status(404):
            options = DeleteOptions("Background", grace_seconds)
            await self._cluster.client.delete(resource, ref.name, ref.namespace, options=options)

    async def change(self) -> Exit:
        await self._delete_jobs(lambda job: bool(hook_events(job)) or is_created_anew(job))
        for ref in self._written | self._scope:
            if resource := self._originals.resource_of(ref):
                self._saved[ref] = resource, await find(self._cluster.client, resource, ref.name, ref.namespace)
        await self._renew_images()
        return await self._change.carry_out(self._cluster.kubeconfig_for(self._namespace))

    async def _renew_images(self) -> None:
        """Let each name that the new pods use mean what it would mean to the real node now."""
        images = self._cluster.images
        images.prefer({})
        new = (one.spec for obj in self._originals.new_workloads() for one in containers(as_pod(obj)))
        pulls = {spec["image"]: spec.get("imagePullPolicy") == "Always" for spec in new}
        for name, is_pulled in pulls.items():
            if name in self._running_images and (reason := await images.renew(name, is_pulled=is_pulled)):
                self._setting.gaps.append(Unchecked("images", reason))

    async def go_back(self) -> Exit:
        """Restore the objects as they were. As in ``helm rollback``, no hook of an upgrade runs."""
        stores = {user for one in self._setting.data if one.is_written for user in one.users}
        workloads = {ref for ref in self._saved if ref.kind in WORKLOAD_KINDS - {"CronJob", "Job"}}
        restarted = workloads - (stores - self._written)
        await self._delete_jobs(lambda _job: True)
        await self._stop(restarted, stores)
        self._cluster.images.prefer(self._running_images)
        try:
            for name, image in self._running_images.items():
                await self._cluster.images.load(name, image)
            for ref, (resource, obj) in sorted(self._saved.items(), key=lambda item: item[0] in workloads):
                if ref.kind not in _NOT_RESTORED and (ref in restarted or ref in self._written):
                    await self._restore(resource, ref, obj)
        except (SextantError, StatusError) as error:
            return Exit(1, one_sentence(error))
        return _DONE

    async def _stop(self, workloads: set[ObjectRef], stores: set[ObjectRef]) -> None:
        """Delete workloads, and wait for their containers. Only those that hold data get their time to end."""
        for ref in workloads:
            await self._delete(self._saved[ref][0], ref)
        hurried = set()
        while pods := [pod for pod in self._recorder.objects(PODS) if workload_of(pod) in workloads]:
            for pod in pods:
                if workload_of(pod) not in stores and meta.deletion_timestamp(pod) and meta.uid(pod) not in hurried:
                    hurried.add(meta.uid(pod))
                    await self._delete(PODS, ObjectRef.of(pod), grace_seconds=1)
            await self._cluster.client.clock.sleep(_POLL_SECONDS)

    async def _restore(self, resource: ResourceType, ref: ObjectRef, saved: JSONObject | None) -> None:
        client = self._cluster.client
        live = await find(client, resource, ref.name, ref.namespace)
        if live and saved:
            await revert(client, resource, live, saved)
        elif saved:
            await create_like(client, resource, saved)
        elif live:
            await self._delete(resource, ref)


def _is_in(one: Data, others: Iterable[Data]) -> bool:
    return any(one.target.is_relative_to(other.target) or other.target.is_relative_to(one.target) for other in others)


def _memory_limits(workload: JSONObject) -> dict[str, str]:
    limits = {one.name: (one.spec.get("resources") or {}).get("limits") or {} for one in containers(as_pod(workload))}
    return {name: amounts["memory"] for name, amounts in limits.items() if "memory" in amounts}


def _running_images(pods: Iterable[JSONObject]) -> dict[str, str]:
    """Return the ID or the digest of the image that each name stands for in running containers."""
    running = (one for pod in pods for one in containers(pod) if one.status.get("imageID"))
    return {one.spec["image"]: one.status["imageID"].rpartition("://")[2] for one in running}
