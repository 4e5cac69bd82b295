"""What each release has stored, as ``recorder.py`` recorded it in ``tests/released/recordings/VERSION.tar.xz``.

| Path in a recording | Content |
| --- | --- |
| ``data`` | The data directory of a stopped cluster, without its images. Its logs are emptied |
| ``backup.tar``, ``snapshot.tar`` | A backup and an exported snapshot of it, if the release could make them |
| ``running-runtime`` | The runtime's records, from when the cluster ran |
| ``etcd``, ``etcd-snapshot.db`` | The directory and a snapshot of a store that ran on its own |
| ``expected.json`` | What the release answered |

Two more recordings hold what only one release could store; their tests describe them.
All keys in them were made for the recording, and protect nothing.
"""

import contextlib
import datetime as dt
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from sextant._tools.testkit.ports import free_port
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, Result, until

FOLDER = CHECKOUT / "tests/released/recordings"
VERSIONS = ("0.1.0-first", "0.1.0-second", "0.1.0-third", "0.2.0", "0.3.0", "0.4.0", "0.5.0")
"""Oldest first. Three releases had the version 0.1.0."""
TAR = ("tar", "--numeric-owner", "--sparse", "--xattrs", "--xattrs-include=*")
ETCD_KEYS = {"changed": "second", "größe/a b": "süß", "large": "x" * 70_000}
WRITTEN_FILES = (
    "cd /data && echo kept >page && chmod 600 page && mkdir -p sub && echo owned >sub/file && chown 70:2000 sub/file"
    " && ln -sf page link && echo scratched >/scratch/note"
)
_KINDS = "secrets,configmaps,services,statefulsets,deployments,controllerrevisions,pvc,pv,guestbooks"


def root_of(version: str) -> Path:
    """Return the folder in which a release ran. It exists only in a mount namespace."""
    return Path("/srv") / version


def stored_objects(kubectl: Kubectl) -> dict[str, dict]:
    """Return the content of the objects that the recorder has made, by their UIDs."""
    items = [*kubectl.get(_KINDS)["items"], kubectl.get("crd/guestbooks.example.com")]
    contents = {}
    for item in items:
        metadata = item.pop("metadata")
        item.pop("status", None)
        if metadata["name"] != "kube-root-ca.crt":
            contents[metadata["uid"]] = {**item, "name": metadata["name"], "labels": metadata.get("labels")}
    return contents


def served_routes(kubectl: Kubectl) -> set[str]:
    return {*kubectl.ok_json("get --raw /")["paths"], *kubectl.ok("api-resources -o name").split()}


@contextlib.contextmanager
def etcd_server(
    cluster: Cluster, directory: Path, name: str = "etcd", *, takes_urls: bool = True
) -> Iterator[Callable[..., Result]]:
    """Run the store alone on a directory, and yield a function that runs ``sextant store`` against it."""
    sextant, address = [sys.executable, "-m", "sextant"], f"127.0.0.1:{free_port()}"

    def etcdctl(*arguments: str) -> Result:
        return cluster.run([*sextant, "store", "--endpoints", address, *arguments])

    listen = ["--listen-client-urls", f"http://{address}"] if takes_urls else ["--listen", address]
    with cluster.running([*sextant, "run", name, "--data-dir", str(directory), *listen]) as server:
        until(lambda: server.poll() is not None or etcdctl("get", "any").code == 0)
        assert server.poll() is None, server.stderr.read()
        yield etcdctl
        server.terminate()
        server.wait(30)


def unpack(name: str, root: Path) -> dict:
    """Unpack a recording into ``root``, and return what its release answered."""
    subprocess.run([*TAR, "--extract", "--file", FOLDER / f"{name}.tar.xz", "-C", root], check=True)
    return json.loads((root / "expected.json").read_text())


def renew_authorities(data: Path) -> None:
    """Give the recorded CAs a new period of validity, with the same keys, so that a recording never expires."""
    now = dt.datetime.now(dt.UTC)
    for file in (data / "pki/ca.crt", data / "pki/front-proxy-ca.crt"):
        old = x509.load_pem_x509_certificate(file.read_bytes())
        key = serialization.load_pem_private_key(file.with_suffix(".key").read_bytes(), None)
        period = old.not_valid_before_utc, now + dt.timedelta(days=3650)
        builder = x509.CertificateBuilder(
            old.issuer, old.subject, old.public_key(), old.serial_number, *period, list(old.extensions)
        )
        file.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
