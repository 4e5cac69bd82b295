"""A client for a kubelet's API, either direct or through the API server's proxy."""

import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.collector.cluster import ClusterAccess, RestClient
from sextant._systems.collector.receivers.kubelet_stats.config import KubeletStatsConfig
from sextant._systems.collector.receivers.scraping.controller import ScrapeError

_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TIMEOUT: Final = 30.0
_MOST_BYTES: Final = 256 << 20
_PORTS: Final = {"none": 10255, "tls": 10250, "serviceAccount": 10250}


class Kubelet:
    """A client of the kubelet's API. The endpoint defaults to this machine's kubelet."""

    def __init__(self, config: KubeletStatsConfig, clock: Clock) -> None:
        self._through: RestClient | None = None
        self._token: Callable[[], str] | None = None
        self._prefix = ""
        if config.auth_type == "kubeConfig":
            if not config.endpoint:
                raise ValueError("for auth_type kubeConfig endpoint has to be the name of a node")
            self._through = ClusterAccess(auth_type="kubeConfig", context=config.context).client(clock)
            self._prefix = f"/api/v1/nodes/{config.endpoint}/proxy"
            return
        endpoint = config.endpoint or f"{socket.gethostname()}:{_PORTS[config.auth_type]}"
        tls = None
        if config.auth_type != "none":
            has_account = config.auth_type == "serviceAccount"
            authority = config.ca_file or (str(_ACCOUNT / "ca.crt") if has_account else "")
            tls = ClientTLS(
                ca_file=authority or None,
                cert_file=config.cert_file or None,
                key_file=config.key_file or None,
                insecure=config.insecure_skip_verify,
            )
            if has_account:
                self._token = lambda: (_ACCOUNT / "token").read_text().strip()
        url = endpoint if "://" in endpoint else f"{'http' if tls is None else 'https'}://{endpoint}"
        limits = ClientLimits(response_bytes=_MOST_BYTES)
        try:
            self._client = HttpClient(url.rstrip("/"), tls, limits=limits, clock=clock)
        except OSError as error:
            raise ScrapeError(f"the certificates for the kubelet cannot be read: {error}") from error

    async def get(self, path: str) -> Any:
        """GET a path from the kubelet and return the decoded JSON.

        Raises:
            ScrapeError: the kubelet did not return a JSON document.

        """
        if self._through is not None:
            return await self._through.call("GET", f"{self._prefix}{path}")
        headers = [] if self._token is None else [("authorization", f"Bearer {self._token()}")]
        try:
            reply = await self._client.request("GET", path, headers=headers, timeout_seconds=_TIMEOUT)
            if reply.status != 200:
                text = reply.body[:200].decode(errors="replace")
                raise ScrapeError(f"kubelet request GET {path} failed - {reply.status}: {text}")
            return orjson.loads(reply.body)
        except (TransportError, TimeoutError, orjson.JSONDecodeError) as error:
            raise ScrapeError(f"call to {path} endpoint failed: {error}") from error

    async def close(self) -> None:
        await (self._client if self._through is None else self._through).close()
