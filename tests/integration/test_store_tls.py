"""The store over TLS with client certificates: ours and a real etcd, named by one address."""

import contextlib
import sys

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.engine import PutRequest, RangeRequest, StoreError
from sextant._systems.etcd.etcd_client import EtcdClient, EtcdOptions
from sextant._systems.etcd.factory import cluster_at, create_engine
from sextant._tools.testkit.ports import free_port
from tests.support.certificates import Authority
from tests.support.etcd_servers import ETCD, Server, needs_etcd

pytestmark = pytest.mark.slow


@contextlib.contextmanager
def serving(kind, directory, authority):
    address, tls = f"localhost:{free_port()}", authority.server_tls()
    files = [f"--cert-file={tls.cert_file}", f"--key-file={tls.key_file}", f"--trusted-ca-file={authority.ca_file}"]
    if kind == "ours":
        command = [sys.executable, "-m", "sextant", "run", "etcd", f"--listen-client-urls=https://{address}", *files]
    else:
        peer, url = f"http://127.0.0.1:{free_port()}", f"https://{address}"
        command = [ETCD, f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--client-cert-auth", *files]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        command += [f"--initial-cluster=default={peer}"]
    server = Server([*command, f"--data-dir={directory / kind}"], address, directory / f"{kind}.log").start()
    try:
        yield server
    finally:
        server.kill()


@pytest.mark.parametrize("kind", ["ours", pytest.param("etcd", marks=needs_etcd)])
async def test_a_cluster_is_named_with_its_certificates(tmp_path, kind):
    authority = Authority(tmp_path)
    pair = authority.issue("client")
    (tmp_path / "client.pem").write_bytes(pair.cert)
    (tmp_path / "client.key").write_bytes(pair.key)
    with serving(kind, tmp_path, authority) as server:
        url = f"etcd://{server.address}?ca={authority.ca_file}"
        engine = create_engine(cluster_at(f"{url}&cert={tmp_path}/client.pem&key={tmp_path}/client.key"), {})
        async with StandaloneHost("store") as host:
            await engine.start(host)
            await engine.put(PutRequest(b"a", b"1"))
            assert (await engine.range(RangeRequest(b"a"))).count == 1
            await engine.stop()
        async with EtcdClient([server.address], EtcdOptions(total_seconds=0.2, tls=authority.client_tls())) as stranger:
            with pytest.raises(StoreError):
                await stranger.status()


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("http://h:1", "want etcd://HOST:PORT"),
        ("etcd://", "want etcd://HOST:PORT"),
        ("etcd://h:1?cafile=x", "unknown option 'cafile': want ca, cert or key"),
        ("etcd://h:1?cert=x", "without its key"),
    ],
)
def test_addresses_that_name_no_cluster(url, message):
    with pytest.raises(ValueError, match=message):
        cluster_at(url)
