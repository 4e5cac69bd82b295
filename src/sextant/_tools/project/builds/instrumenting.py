"""Turns on OpenTelemetry's auto-instrumentation for the services that ``sextant dev`` builds, by their language."""

import asyncio
import contextlib
import posixpath
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import islice

from sextant._cluster.addons.instrumentation.admission import (
    COLLECTOR_NAMESPACE,
    COLLECTOR_SERVICE,
    CONTAINER_NAMES,
    INJECT_ANNOTATIONS,
    INJECT_SDK,
    container_names_key,
)
from sextant._cluster.addons.instrumentation.distributions import JAVA, NODEJS, PYTHON, Distribution
from sextant._cluster.addons.instrumentation.image import build_distribution
from sextant._cluster.addons.instrumentation.obstacles import has_operator_webhook
from sextant._cluster.images import NodeImageStore
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NAMESPACES, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads

_INSTRUMENTATIONS = ResourceType("opentelemetry.io", "v1alpha1", "instrumentations", "Instrumentation")
_WEBHOOKS = ResourceType(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingwebhookconfigurations",
    "MutatingWebhookConfiguration",
    namespaced=False,
)
_PROGRAMS = {
    PYTHON: re.compile(r"python[\d.]*|gunicorn|uvicorn|hypercorn|granian|daphne|flask|fastapi|celery|uv|poetry|pipenv"),
    NODEJS: re.compile(r"node|nodejs|npm|npx|yarn|pnpm|nodemon|tsx|ts-node"),
    JAVA: re.compile(r"java"),
}
_IMAGE_VARIABLES = {"PYTHON_VERSION": PYTHON, "NODE_VERSION": NODEJS, "JAVA_HOME": JAVA, "JAVA_VERSION": JAVA}
_OLD_RUNTIME = re.compile(r"(PYTHON_VERSION=(2|3\.[0-7])|NODE_VERSION=v?(\d|1[0-79]|18\.(\d|1[0-8])|20\.[0-5]))(\.|$)")
_SDK_FILES = {
    # Python's dependency files do not tell: FastAPI and others install the SDK without using it.
    PYTHON: re.compile(r".*\.(py|sh)|Procfile"),
    NODEJS: re.compile(r"package\.json"),
    JAVA: re.compile(r"pom\.xml|.*\.(gradle|kts|toml|sh)"),
}
_USES_SDK = re.compile(
    rb"(from|import) +(opentelemetry\.(sdk|instrumentation)|logfire|ddtrace)\b|opentelemetry-instrument\s"
    rb'|FASTAPI_OTEL_AUTO_CONFIGURE|"(@opentelemetry/(sdk-|auto-instr)|@vercel/otel|dd-trace)'
    rb"|opentelemetry-(sdk|exporter|javaagent|spring)|(quarkus|starter)-opentelemetry|micrometer-tracing|-javaagent:"
)
_MAX_FILES, _MAX_FILE_BYTES = 5000, 1 << 18
_EXPORT_DELAY = {"name": "OTEL_BSP_SCHEDULE_DELAY", "value": "1000"}


def detect_language(artifact: Artifact) -> Distribution | None:
    """Return the distribution for the program that an image runs, or else for the one runtime that it declares."""
    for word in _command(artifact).split():
        for distribution, programs in _PROGRAMS.items():
            if programs.fullmatch(posixpath.basename(word)):
                return distribution
    names = (line.partition("=")[0] for line in artifact.process.get("Env") or ())
    declared = {_IMAGE_VARIABLES[name] for name in names if name in _IMAGE_VARIABLES}
    return declared.pop() if len(declared) == 1 else None


def find_obstacle(artifact: Artifact, distribution: Distribution, containers: Sequence[JSONObject] = ()) -> str:
    """Return why an image, which the manifests' ``containers`` run, should be left alone, or ""."""
    variables = artifact.process.get("Env") or ()
    if any(_OLD_RUNTIME.match(line) and _IMAGE_VARIABLES[line.partition("=")[0]] is distribution for line in variables):
        return f"its {distribution.title} is too old for OpenTelemetry"
    arguments = [str(word) for one in containers for key in ("command", "args", "env") for word in one.get(key) or ()]
    if _USES_SDK.search(" ".join([_command(artifact), *variables, *arguments]).encode()):
        return "it starts an SDK or agent of its own"
    names = _SDK_FILES[distribution]
    for path in islice(
        (path for path in artifact.snapshot if names.fullmatch(path.name) and path.is_file()), _MAX_FILES
    ):
        with contextlib.suppress(OSError), path.open("rb") as file:  # it was deleted since the build
            if _USES_SDK.search(file.read(_MAX_FILE_BYTES)):
                return f"it has an SDK of its own, in {path.name}"
    return ""


def _command(artifact: Artifact) -> str:
    return " ".join([*(artifact.process.get("Entrypoint") or ()), *(artifact.process.get("Cmd") or ())])


def annotate(distribution: Distribution, users: Sequence[tuple[JSONObject, JSONObject]]) -> None:
    """Annotate the (workload, container) pairs in ``users`` so that the distribution is injected into them."""
    for obj, container in users:
        annotations = workloads.section(pod_template(obj) or {}, "metadata", "annotations")
        key = container_names_key(distribution.annotation)
        annotations[distribution.annotation] = "true"
        annotations[key] = f"{annotations.get(key, '')},{container.get('name')}".lstrip(",")
        if all(variable.get("name") != _EXPORT_DELAY["name"] for variable in container.get("env") or ()):
            container["env"] = [*(container.get("env") or ()), dict(_EXPORT_DELAY)]


def _annotations_of_pods(obj: JSONObject) -> Mapping[str, str]:
    return ((pod_template(obj) or {}).get("metadata") or {}).get("annotations") or {}


def _decides_itself(annotations: Mapping[str, str]) -> bool:
    """Whether the annotations of a pod template or a namespace already choose the instrumentation."""
    keys = {*INJECT_ANNOTATIONS, *CONTAINER_NAMES} - ({INJECT_SDK} if annotations.get(INJECT_SDK) == "true" else set())
    return not keys.isdisjoint(annotations)


class Instrumenter:
    """Chooses the sources of one project to instrument. What has failed is not tried again in this run."""

    def __init__(self, target: Target, client: RestClient, cache: BuildCache, *, is_enabled: bool) -> None:
        self._target = target
        self._client = client
        self._cache = cache
        self._is_enabled = is_enabled and target.is_local
        self._download_failures: dict[Distribution, str] = {}
        self._failed_sources: set[str] = set()
        self._told: set[str] = set()

    async def prepare(self, release: Release) -> None:
        """Fill in ``release.instrumented``, and see to it that the node has the distributions."""
        if not self._is_enabled or not await find(self._client, SERVICES, COLLECTOR_SERVICE, COLLECTOR_NAMESPACE):
            return
        if await self._has_operator():
            self._tell("not instrumenting: the cluster has an Instrumentation, so the OpenTelemetry Operator decides")
            return
        for name, artifact in release.artifacts.items():
            users = workloads.users_of(name, release.project.objects)
            is_server = not users or any(workloads.keeps_running(*user) for user in users)
            if not is_server or name in self._failed_sources or await self._is_decided(users):
                continue
            if (distribution := detect_language(artifact)) is None:
                continue
            obstacle = await asyncio.to_thread(find_obstacle, artifact, distribution, [one for _, one in users])
            if obstacle := obstacle or await self._deliver(distribution):
                self._tell(f"{name} starts without instrumentation: {obstacle}")
            else:
                self._tell(f"instrumenting {name} with OpenTelemetry for {distribution.title}: see 'sextant console'")
                release.instrumented[name] = distribution

    async def deploy(self, release: Release, deploy: Callable[[], Awaitable[None]], *, is_new_run: bool) -> None:
        """Call ``deploy``, and once more without instrumentation for the sources that then fail.

        Later in a run, a rollout that fails is not repeated: the edit is the likelier cause. Nor is one whose cause
        is evident.
        """
        try:
            await deploy()
            suspects = [name for name in release.instrumented if release.has_failed(name)]
        except DevError as error:
            suspects = [name for name in release.instrumented if re.search(rf"\b{re.escape(name)}\b", str(error))]
            if all(map(release.is_explained, suspects)) or not is_new_run:
                raise
        if all(map(release.is_explained, suspects)):
            return
        self._cache.progress(f"{', '.join(suspects)} did not start: trying without instrumentation")
        for name in suspects:
            del release.instrumented[name]
        release.failures.clear()
        release.causes.clear()
        await deploy()
        for name in (name for name in suspects if not release.has_failed(name)):
            self._failed_sources.add(name)
            self._tell(f"warning: {name} runs without instrumentation, as it did not start with it")

    async def _has_operator(self) -> bool:
        """Whether the real operator has its webhook and an Instrumentation, which turns the bundled injection off."""
        with suppress_status(403, 404):  # the user may have rights only in some namespaces
            if (await self._client.list(_INSTRUMENTATIONS, limit=1))["items"]:
                return has_operator_webhook((await self._client.list(_WEBHOOKS))["items"])
        return False

    async def _is_decided(self, users: Sequence[tuple[JSONObject, JSONObject]]) -> bool:
        """Whether the workloads of a source, or their namespaces, have annotations of their own."""
        names = {obj["metadata"].get("namespace") or self._target.namespace for obj, _ in users}
        namespaces = [await find(self._client, NAMESPACES, name) for name in names or {self._target.namespace}]
        of_pods = (_annotations_of_pods(obj) for obj, _ in users)
        return any(map(_decides_itself, (*of_pods, *(meta.annotations(one) for one in namespaces if one))))

    async def _deliver(self, distribution: Distribution) -> str:
        """Give the node a distribution unless it has it. Return why that failed, or ""."""
        store = NodeImageStore(self._target.layout)
        if await store.has(distribution.image):
            return ""
        if distribution not in self._download_failures:
            self._cache.progress(f"downloading OpenTelemetry for {distribution.title}, once for this cluster")
            try:
                async with self._cache.locked(is_shared=True):
                    await store.load(await build_distribution(distribution, self._cache.content), distribution.image)
            except (SextantError, OSError) as error:
                self._download_failures[distribution] = f"OpenTelemetry cannot be downloaded: {one_sentence(error)}"
        return self._download_failures.get(distribution, "")

    def _tell(self, message: str) -> None:
        if message not in self._told:
            self._told.add(message)
            self._cache.progress(message)
