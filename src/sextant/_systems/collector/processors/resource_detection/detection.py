"""Runs the resource detectors and merges their results."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.limits import ClientLimits
from sextant._systems.collector.cluster import ClusterAccess, KubeconfigError, RestClient, StatusError
from sextant._systems.collector.component import Settings
from sextant._systems.collector.ottl.values import Value
from sextant._systems.collector.processors.resource_detection import environment, remote_detectors, system
from sextant._systems.collector.processors.resource_detection.config import (
    NOT_IMPLEMENTED,
    Remote,
    ResourceDetectionConfig,
)
from sextant._systems.collector.processors.resource_detection.environment import DetectionError

_REPLY_BYTES = 1 << 20


class MissingError(DetectionError):
    """The collector is not running in the environment that this detector recognizes."""


class Detection:
    """Runs the configured detectors. Tests can override ``environ`` and ``root``."""

    def __init__(
        self,
        config: ResourceDetectionConfig,
        settings: Settings,
        environ: Mapping[str, str] = os.environ,
        root: Path = Path("/"),
    ) -> None:
        self._config = config
        self._settings = settings
        self._environ = environ
        self._root = root
        if keys := config.changed("auth", "cookies", "headers", "proxy_url", "tls"):
            raise ValueError(f"the detectors use a plain HTTP client, which does not support {', '.join(keys)}")
        for name in config.detectors:
            if isinstance(getattr(config, name, None), Remote) and not self._endpoint(name):
                settings.logger.warning("the detector %s finds nothing until '%s::endpoint' is set", name, name)

    def _endpoint(self, name: str) -> str:
        endpoint: str = getattr(self._config, name).endpoint
        return endpoint or (self._environ.get("DOCKER_HOST", "") if name == "docker" else "")

    async def detect(self) -> dict[str, Value]:
        """Run all detectors and return their merged attributes.

        Raises:
            SextantError: a detector still failed when its time for retries ran out.

        """
        config = self._config
        found: dict[str, Value] = {}
        limit = config.retry.max_elapsed_time if config.retry.enabled else 0
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._try(name, limit or config.timeout)) for name in config.detectors]
        for name, task in zip(config.detectors, tasks, strict=True):
            wanted = config.wanted(name)
            for key, value in task.result().items():
                if name == "env" or key in wanted or ".tag." in key:
                    found.setdefault(key, value)
        self._settings.logger.info("detected resource information: %s", found)
        return found

    async def _try(self, name: str, seconds: float) -> dict[str, Value]:
        retry = self._config.retry
        clock = self._settings.clock
        pauses = Backoff(retry.initial_interval, max(retry.max_interval, retry.initial_interval), retry.multiplier)
        deadline = clock.monotonic() + seconds
        while True:
            try:
                async with timeout(self._settings.clock, seconds or None):
                    return await self._ask(name)
            except (DetectionError, SextantError, OSError) as error:
                self._settings.logger.warning("failed to detect resource by %s: %s", name, error)
                is_remote = isinstance(getattr(self._config, name, None), Remote)
                if is_remote and isinstance(error, TimeoutError) and not self._is_required(name):
                    return {}  # outside its cloud, nothing answers at a metadata address
                pause = pauses.next()
                if not retry.enabled or clock.monotonic() + pause > deadline:
                    raise DetectionFailedError(f"detector {name}: {error}") from error
            await clock.sleep(pause)

    async def _ask(self, name: str) -> dict[str, Value]:
        config = self._config
        try:
            match name:
                case "env":
                    return environment.from_variable(self._environ, config.env.attributes)
                case "system":
                    return await system.detect(self._root, config.wanted(name), config.system.hostname_sources)
                case "heroku":
                    return self._there(name, environment.heroku(self._environ))
                case "lambda":
                    return self._there(name, environment.aws_lambda(self._environ))
                case "k8s_api" | "k8snode" | "kubeadm":
                    return await self._cluster(name)
                case _:
                    return await self._server(name)
        except MissingError as error:
            if self._is_required(name):
                raise
            self._settings.logger.debug("%s metadata unavailable: %s", name, error)
            return {}

    def _is_required(self, name: str) -> bool:
        config = self._config
        return config.fail_on_missing_metadata or (name == "ec2" and config.ec2.fail_on_missing_metadata)

    @staticmethod
    def _there(name: str, found: dict[str, Value]) -> dict[str, Value]:
        if not found:
            raise MissingError(f"{name} metadata unavailable: its environment variables are not set")
        return found

    async def _cluster(self, name: str) -> dict[str, Value]:
        access: ClusterAccess = getattr(self._config, name)
        node = "" if name == "kubeadm" else self._environ.get(getattr(self._config, name).node_from_env_var, "")
        if name != "kubeadm" and not node:
            raise MissingError("node name can't be found. Check the readme on how to set the required env variable")
        client: RestClient | None = None
        try:
            client = access.client(self._settings.clock, self._environ)
            if name == "kubeadm":
                return await remote_detectors.kubeadm(client)
            return await remote_detectors.kubernetes_node(client, node, self._config.wanted(name))
        except (KubeconfigError, StatusError, TransportError) as error:
            raise MissingError(str(error)) from error
        finally:
            if client is not None:
                await client.close()

    async def _server(self, name: str) -> dict[str, Value]:
        """Query Docker or a cloud metadata server at the configured endpoint. Without one, no request is sent."""
        config = self._config
        if name in NOT_IMPLEMENTED:
            raise MissingError(f"the detector {name} is not implemented")
        endpoint = self._endpoint(name)
        if not endpoint:
            raise MissingError(f"'{name}::endpoint' is not set")
        calls: dict[str, Callable[[remote_detectors.MetadataRequest], Awaitable[dict[str, Value]]]] = {
            "docker": lambda ask: remote_detectors.docker(ask, config.wanted("docker")),
            "ec2": lambda ask: remote_detectors.ec2(ask, config.ec2.tags),
            "eks": lambda ask: remote_detectors.eks(ask, config.wanted("eks")),
            "aks": remote_detectors.aks,
            "gcp": remote_detectors.gcp,
            "azure": lambda ask: remote_detectors.azure(ask, config.azure.tags),
        }
        client = HttpClient(
            _origin(endpoint), limits=ClientLimits(response_bytes=_REPLY_BYTES), clock=self._settings.clock
        )

        async def ask(path: str, headers: Sequence[tuple[str, str]] = (), method: str = "GET") -> str:
            reply = await client.request(method, path, headers=headers, timeout_seconds=config.timeout or None)
            if reply.status != 200:
                raise MissingError(f"{endpoint}{path} answered {reply.status}")
            return reply.body.decode(errors="replace")

        try:
            return await calls[name](ask)
        except TransportError as error:
            raise MissingError(str(error)) from error
        finally:
            await client.close()


class DetectionFailedError(SextantError):
    """A resource detector failed, and will not be retried."""


def _origin(endpoint: str) -> str:
    """Convert an endpoint to an HTTP client's origin. Docker's ``tcp://`` scheme is accepted."""
    parts = urlsplit(endpoint)
    if parts.scheme == "unix":
        return endpoint
    return f"{'http' if parts.scheme in {'', 'tcp'} else parts.scheme}://{parts.netloc or parts.path}"
