"""The TaskRun reconciler: resolves the task, creates the pod, tracks it and retries."""

import math

from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.model.credentials import credential_files
from sextant._cluster.addons.pipelines.model.kinds import STEPACTIONS, TASKS
from sextant._cluster.addons.pipelines.model.params import bind, values_of
from sextant._cluster.addons.pipelines.model.runs import (
    DEFAULT_TIMEOUT,
    ON_ERROR,
    RunError,
    child_metadata,
    deadline,
    mark,
    owner_of,
    seconds_of,
)
from sextant._cluster.addons.pipelines.model.validation import check_run, check_task
from sextant._cluster.addons.pipelines.model.variables import substitute
from sextant._cluster.addons.pipelines.resolution import resolve
from sextant._cluster.addons.pipelines.taskrun import results
from sextant._cluster.addons.pipelines.taskrun.outbound import StepOutbound
from sextant._cluster.addons.pipelines.taskrun.pod import PodBuilder
from sextant._cluster.addons.pipelines.taskrun.progress import Progress, close_steps
from sextant._cluster.addons.pipelines.taskrun.steps import Attempt, pod_name, with_action
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import CodedError
from sextant._shared.images.local import fetch_process
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS, SECRETS
from sextant._shared.kube.client.response_status import is_already_exists, is_not_found
from sextant._shared.kube.kinds.hostports import loopback_ports

CANCELLED = "TaskRunCancelled"
_UNRESOLVED, _NO_POD = "TaskRunResolutionFailed", "PodCreationFailed"
# a TaskRun has one reason for what a PipelineRun tells apart
_INVALID = ("", "ParameterMissing", "ParameterTypeMismatch", "ObjectParameterMissKeys", "ParamArrayIndexingInvalid")
_ENDS_THE_POD = (CANCELLED, "TaskRunTimeout", "TaskRunImagePullFailed", "CreateContainerConfigError")
_OF_THE_RUN = ("retriesStatus", "taskSpec", "provenance")


class TaskRunReconciler:
    def __init__(self, cluster: Cluster, shell_image: str, outbound: StepOutbound | None = None) -> None:
        self._outbound = outbound or StepOutbound()
        self._cluster = cluster
        self._shell_image = shell_image

    async def step(self, run: JSONObject) -> float:
        try:
            return await self._proceed(run)
        except RunError as problem:
            await self._fail(
                run, "TaskRunValidationFailed" if problem.reason in _INVALID else problem.reason, str(problem)
            )
            return math.inf

    async def _proceed(self, run: JSONObject) -> float:
        name, spec, status, now = run["metadata"]["name"], run["spec"], run["status"], self._cluster.now()
        if spec.get("status") == CANCELLED:
            raise RunError(f'TaskRun "{name}" was cancelled. {spec.get("statusMessage", "")}'.strip(), CANCELLED)
        if "taskSpec" not in status:
            # stored before any pod exists, so that the pod runs what the status says
            status["taskSpec"] = await self._resolve(run)
            mark(run, None, "Started", "", now)
            return now
        attempt, timeout = Attempt(run), spec.get("timeout", DEFAULT_TIMEOUT)
        pod = self._pod(run)
        progress, end = Progress(attempt, pod or {}), deadline(status["startTime"], seconds_of(timeout))
        status |= {"steps": progress.steps, "sidecars": progress.sidecars} | (
            {"podName": attempt.pod_name} if pod else {}
        )
        if progress.is_over or not attempt.steps:
            return await self._conclude(attempt, progress, is_late=now >= end)
        if now >= end:
            raise RunError(f'TaskRun "{name}" failed to finish within "{timeout}"', "TaskRunTimeout")
        if pod is None:
            if status.get("podName"):
                raise RunError(f'pod "{status["podName"]}" was deleted', "Failed")
            pod = await self._start(attempt)
        status["podName"] = attempt.pod_name
        step_end, container = progress.step_deadline()
        if now >= step_end:
            await self._cluster.patch(
                PODS, pod, {"spec": {"activeDeadlineSeconds": 1}}
            )  # unlike deletion, keeps the logs
            close_steps(status, "TimeoutExceeded", now)
            raise RunError(f'"{container}" exited because the step exceeded the specified timeout limit', "StepFailed")
        mark(run, None, *progress.activity(), now)
        return min(end, step_end)

    def _pod(self, run: JSONObject) -> JSONObject | None:
        pod = self._cluster.caches[PODS].store.get(f"{run['metadata']['namespace']}/{pod_name(run)}")
        return pod if pod and owner_of(pod).get("uid") == run["metadata"]["uid"] else None

    async def _resolve(self, run: JSONObject) -> JSONObject:
        check_run(run)
        spec, given = run["spec"], values_of(run["spec"].get("params"))
        task: JSONObject = spec.get("taskSpec", {})
        if "taskRef" in spec:
            reference = substitute(spec["taskRef"], bind((), given, {}))
            task = (await resolve(self._cluster, run, TASKS, reference, _UNRESOLVED)).record_in(run)
        variables, steps = bind(task.get("params", ()), given, {}), list(task.get("steps", ()))
        for index, step in enumerate(steps):
            if "ref" in step:
                action = await resolve(self._cluster, run, STEPACTIONS, substitute(step["ref"], variables), _UNRESOLVED)
                steps[index] = with_action(step, action.document["spec"], variables)
        check_task(task | {"steps": steps}, given)
        return task | {"steps": steps}

    async def _start(self, attempt: Attempt) -> JSONObject:
        try:
            credentials = credential_files(await self._cluster.secrets_of(attempt.run, "secrets"))
        except CodedError as problem:
            raise RunError(str(problem), _NO_POD) from problem
        builder = PodBuilder(attempt, credentials, self._shell_image)
        for step in (step for step in attempt.steps if not (step.get("script") or step.get("command"))):
            if (is_wrapped := step["name"] in builder.wrapped) or step.get("args"):
                step["command"] = await self._entrypoint(attempt.run, step, is_needed=is_wrapped)
        for claim in attempt.claims:
            await self._cluster.create(PERSISTENTVOLUMECLAIMS, claim, "CouldntCreateWorkspacePVC")
        if credentials:
            await self._cluster.create(SECRETS, builder.secret(), _NO_POD)
        pod = builder.pod()
        try:
            forwarded_ports = loopback_ports(pod)
        except ValueError as problem:
            raise RunError(str(problem), _NO_POD) from problem
        await self._add_outbound(attempt, pod["spec"], forwarded_ports)
        return await self._create_pod(attempt.run, pod)

    async def _create_pod(self, run: JSONObject, pod: JSONObject) -> JSONObject:
        """Create the pod, without the results sidecar if need be: a quota may refuse it for naming no resources."""
        try:
            return await self._cluster.create(PODS, pod, _NO_POD)
        except RunError as problem:
            others = [one for one in pod["spec"]["initContainers"] if one["name"] != results.SIDECAR]
            if others == pod["spec"]["initContainers"]:
                raise
            pod["spec"]["initContainers"] = others
            created = await self._cluster.create(PODS, pod, _NO_POD)
            self._cluster.events.warning(run, "ResultsSidecarRefused", f"a failure will lose the results: {problem}")
            return created

    async def _add_outbound(self, attempt: Attempt, pod_spec: JSONObject, forwarded_ports: list[int]) -> None:
        """Create the Secrets with the proxy variables and the CA bundle, if any, and make the pod use them."""
        outbound, cluster, namespace = self._outbound, self._cluster, attempt.run["metadata"]["namespace"]
        if not (variables := outbound.variables(pod_spec, forwarded_ports)):
            return
        if outbound.withholds_login and "NO_PROXY" in variables:
            remedy = "if they need it, set 'share_proxy_login: true' in pipelines.yaml"
            cluster.events.normal(attempt.run, "ProxyLoginWithheld", f"steps get the proxy without its login: {remedy}")
        metadata = child_metadata(attempt.run, f"{attempt.pod_name}-outbound")
        await cluster.create(SECRETS, {"metadata": metadata, "stringData": variables}, _NO_POD)
        if outbound.bundle and not await cluster.find(SECRETS, outbound.bundle_name, namespace):
            try:
                await cluster.client.create(SECRETS, outbound.bundle_secret(), namespace)
            except StatusError as problem:
                if problem.code in (403, 413, 422):
                    raise RunError(f"failed to create Secret {outbound.bundle_name!r}: {problem}", _NO_POD) from problem
                if not is_already_exists(problem):
                    raise
        outbound.inject(pod_spec, metadata["name"])

    async def _entrypoint(self, run: JSONObject, step: JSONObject, *, is_needed: bool) -> list[str]:
        """Look up the command of a step that has none in its image's configuration.

        Unlike Kubernetes, Tekton appends ``args`` to a ``Cmd`` without ``Entrypoint``. If the lookup fails, raise
        ``RunError`` if ``is_needed``; otherwise record a warning event and return an empty list.
        """

        async def fetch() -> JSONObject:
            async with (await self._cluster.access_of(run)).open(image) as repository:
                return await fetch_process(repository, host_platform())

        try:
            image = parse_reference(step["image"])
            process = await self._cluster.fetches.result(run, image.host, f"entrypoint {image}", fetch)
        except (CodedError, RunError) as problem:
            text = f"step {step['name']!r} has no command, and that of its image cannot be looked up: {problem}"
            if is_needed:
                raise RunError(text, _NO_POD) from problem
            self._cluster.events.warning(run, "EntrypointUnknown", text)  # the node may have the image all the same
            return []
        entrypoint, command = list(process.get("Entrypoint") or ()), list(process.get("Cmd") or ())
        return (entrypoint or command) if step.get("args") else entrypoint + command

    async def _conclude(self, attempt: Attempt, progress: Progress, *, is_late: bool) -> float:
        run, failure = attempt.run, progress.failure()
        if failure and progress.awaits_results_sidecar and not is_late:
            mark(run, None, "Running", "Waiting for the log with the results", self._cluster.now())
            return self._cluster.now() + 1
        container = results.SIDECAR if failure and not progress.ending(results.CONTAINER) else results.CONTAINER
        ending = progress.ending(container)
        if attempt.steps and results.collector(attempt) and (ending or not failure):
            log = await self._results_log(attempt, container) if ending else b""
            try:
                if (files := results.parse_log(log)) is not None:
                    results.record_results(attempt, files)
            except RunError as problem:
                raise failure or problem from None
            if files is None and ending.get("exitCode") == 0 and not is_late:
                mark(run, None, "Running", "Waiting for the log with the results", self._cluster.now())
                return self._cluster.now() + 1
            if files is None:
                cause = ending.get("message") or log[-300:].decode(errors="replace")
                raise failure or RunError(
                    (
                        f"the results could not be read, which takes sh and base64 in a step's image, or "
                        f"--shell-image: {cause}"
                    ),
                    "Failed",
                )
        if failure:
            raise failure
        if ending.get("exitCode"):
            raise RunError("a step has failed, and its termination message was lost", "StepFailed")
        mark(run, True, "Succeeded", "All Steps have completed executing", self._cluster.now())
        return math.inf

    async def _results_log(self, attempt: Attempt, container: str) -> bytes:
        """Fetch the log of the container that prints the task's results.

        If that fails, return the error message instead.
        """
        path = PODS.path(attempt.run["metadata"]["namespace"], attempt.pod_name, "log")
        query = [("container", container), ("limitBytes", str(results.MAX_LOG_BYTES + 1))]
        try:
            return (await self._cluster.client.request("GET", path, query, accept="*/*")).body
        except StatusError as problem:
            return str(problem).encode()

    async def _fail(self, run: JSONObject, reason: str, message: str) -> None:
        status, now = run["status"], self._cluster.now()
        if reason in _ENDS_THE_POD and self._pod(run):
            try:
                await self._cluster.client.delete(PODS, pod_name(run), run["metadata"]["namespace"])
            except StatusError as problem:
                if not is_not_found(problem):
                    raise
        close_steps(status, reason, now)
        is_ignored = (
            reason in ("Failed", "StepFailed")
            and (run["metadata"].get("annotations") or {}).get(ON_ERROR) == "continue"
        )
        mark(run, False, "FailureIgnored" if is_ignored else reason, message, now)
        earlier = status.get("retriesStatus", [])
        if reason != CANCELLED and len(earlier) < run["spec"].get("retries", 0):
            run["status"] = {key: status.pop(key) for key in _OF_THE_RUN if key in status} | {
                "retriesStatus": [*earlier, status]
            }
            mark(run, None, "ToBeRetried", message, now)
