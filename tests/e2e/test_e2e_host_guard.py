"""Every loopback port of a cluster with all its systems, asked with a foreign Host and a foreign Origin."""

import re
from pathlib import Path

import pytest

from tests.support.clusters import Cluster, Kubectl, needs_kubectl, needs_node, network_namespace

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.timeout(300)]
GUARDED = ("http", 403, 403)
GUARDED_OVER_TLS = ("https", 404, 403)  # the certificate binds the name
LISTENERS = {
    # the system, its port or 0 for a free one: the scheme, and the status for a foreign Host and for a foreign Origin
    ("control-plane", 6443): ("https", 403, 403),  # anonymous
    ("node", 10250): ("https", 401, 401),
    ("node", 0): ("http", 404, 404),  # streams, by one-time tokens
    ("mesh", 15012): ("https", 415, 415),
    ("mesh", 15014): GUARDED,
    ("mesh", 15017): GUARDED_OVER_TLS,
    ("prometheus", 9090): GUARDED,
    ("console", 7470): GUARDED,
    **{("otelcol", port): GUARDED for port in (4317, 4318, 8888, 16686)},
    **{("inference", port): GUARDED for port in (8008, 8033)},
    ("registry", 5000): GUARDED,
    ("policies", 0): GUARDED_OVER_TLS,
}


def loopback_listeners(cluster):
    for port, pid in re.findall(r"(?:127\.[\d.]+|\[::1\]):(\d+) .*?pid=(\d+)", cluster.run(["ss", "-Hltnp"]).out):
        words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
        yield words[words.index("run") + 1], int(port)


def status(cluster, url, header):
    options = ["--silent", "--insecure", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]
    return int(cluster.run(["curl", *options, "--header", header, url]).out)


def test_no_port_serves_a_page_of_another_site(tmp_path):
    with network_namespace() as prefix:
        cluster, found = Cluster(tmp_path, prefix), {}
        try:
            cluster.start("--port", "6443", "--with", "registry,inference,policies,pipelines")
            assert "127.0.0.1:5000" in Kubectl(cluster, "kube-public").ok(
                "get configmap local-registry-hosting -o yaml"
            )
            for system, port in loopback_listeners(cluster):
                row = (system, port if port < 32768 else 0)
                assert row in LISTENERS, "a new listener needs a row"
                assert row not in found, "a new listener needs a row"
                scheme = LISTENERS[row][0]
                headers = (f"Host: evil.example:{port}", "Origin: http://evil.example")
                found[row] = (scheme, *(status(cluster, f"{scheme}://127.0.0.1:{port}/", one) for one in headers))
        finally:
            cluster.stop()
    assert found == LISTENERS
