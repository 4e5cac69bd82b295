"""Runs kube-apiserver and etcd processes on loopback, Sextant's or the originals, for comparison tests."""

import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.testkit.ports import free_port

_START_SECONDS = 180.0


class Commands(NamedTuple):
    kube_apiserver: Sequence[str]
    etcd: Sequence[str]


SEXTANT = Commands(*([sys.executable, "-P", "-m", "sextant", "run", name] for name in ("kube-apiserver", "etcd")))


@dataclass(frozen=True, slots=True)
class RunningApiServer:
    client: RestClient
    kubeconfig: Path
    pids: tuple[int, ...]
    ready_seconds: float


def flags_for(pki: ClusterPKI, port: int, etcd_url: str) -> list[str]:
    """Return kube-apiserver flags that enable RBAC and the aggregation layer, and admit pods without controllers.

    The server listens on the loopback ``port`` and stores its data at ``etcd_url``. Its certificates come from ``pki``,
    and are created if missing.
    """
    pki.ensure()
    serving, proxy = pki.server(), pki.front_proxy_client()
    flags = {
        "etcd-servers": etcd_url,
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "endpoint-reconciler-type": "none",
        "secure-port": port,
        "tls-cert-file": serving.certificate,
        "tls-private-key-file": serving.key,
        "client-ca-file": pki.ca_file,
        "authorization-mode": "RBAC",
        "allow-privileged": "true",
        "disable-admission-plugins": "ServiceAccount",
        "service-cluster-ip-range": "10.0.0.0/24",
        "service-account-issuer": f"https://127.0.0.1:{port}",
        "service-account-key-file": pki.service_account_public_key_file,
        "service-account-signing-key-file": pki.service_account_key_file,
        "proxy-client-cert-file": proxy.certificate,
        "proxy-client-key-file": proxy.key,
        "requestheader-client-ca-file": pki.ca_file.with_name("front-proxy-ca.crt"),
        "requestheader-username-headers": "X-Remote-User",
        "requestheader-group-headers": "X-Remote-Group",
        "requestheader-extra-headers-prefix": "X-Remote-Extra-",
    }
    return [f"--{name}={value}" for name, value in flags.items()]


def admin_kubeconfig(pki: ClusterPKI, port: int) -> kubeconfig.Kubeconfig:
    admin = pki.admin()
    pair = admin.certificate.read_bytes(), admin.key.read_bytes()
    return kubeconfig.single_user(f"https://127.0.0.1:{port}", "admin", pki.ca_bundle(), *pair)


@contextlib.asynccontextmanager
async def started(
    commands: Commands, directory: Path, *flags: str, without: Collection[str] = ()
) -> AsyncIterator[RunningApiServer]:
    """Run etcd and kube-apiserver for the duration of the block, with data, keys and logs in ``directory``.

    ``commands`` holds the command lines that start the two programs. ``without`` names flags of ``flags_for``
    to leave out, since kube-apiserver adds up the values of a repeated list flag.
    """
    clock, port = SystemClock(), free_port()
    pki, (url, peers) = ClusterPKI(directory / "pki", clock), (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    usual = [flag for flag in flags_for(pki, port, url) if flag[2:].partition("=")[0] not in without]
    serving = [*commands.kube_apiserver, *usual, *flags]
    urls = f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--listen-peer-urls={peers}"
    config = admin_kubeconfig(pki, port)
    kubeconfig.write(directory / "kubeconfig", config)
    async with contextlib.AsyncExitStack() as stack:
        began, pids = clock.monotonic(), []
        for name, command, target, path in (
            (
                "etcd",
                [*commands.etcd, f"--data-dir={directory / 'etcd'}", *urls],
                kubeconfig.ClientConfig(url),
                "/health",
            ),
            ("kube-apiserver", serving, config.client_config(), "/readyz"),
        ):
            log, client = directory / f"{name}.log", connect(target)
            process = stack.enter_context(_process(command, log))
            stack.push_async_callback(client.close)
            while not await _answers(client, path):
                if process.poll() is not None or clock.monotonic() - began > _START_SECONDS:
                    raise SextantError(f"{name} did not get ready:\n{log.read_text()[-2000:]}")
                await clock.sleep(0.05)
            pids.append(process.pid)
        yield RunningApiServer(client, directory / "kubeconfig", tuple(pids), clock.monotonic() - began)


@contextlib.contextmanager
def _process(command: Sequence[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:  # noqa: S603 - the caller's own
        try:
            yield process
        finally:
            process.kill()


async def _answers(client: RestClient, path: str) -> bool:
    try:
        return (await client.transport.request("GET", path, timeout_seconds=10)).status == 200
    except TransportError, OSError:
        return False
