"""The real kube-apiserver on loopback."""

from pathlib import Path

import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from sextant._tools.testkit.ports import free_port
from tests.support.etcd_servers import Server
from tests.support.peers import find_peer

TOKEN = "a-token"


def api_server(directory: Path, store: str) -> Server:
    """Return the program, not started; anybody with the token is an administrator."""
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )
    (directory / "accounts.key").write_bytes(pem)
    (directory / "tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    address = f"127.0.0.1:{free_port()}"
    options = {
        "etcd-servers": f"http://{store}",
        "bind-address": "127.0.0.1",
        "secure-port": address.rpartition(":")[2],
        "cert-dir": directory / "certificates",
        "token-auth-file": directory / "tokens.csv",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": directory / "accounts.key",
        "service-account-signing-key-file": directory / "accounts.key",
        "service-cluster-ip-range": "10.96.0.0/16",
        "disable-admission-plugins": "ServiceAccount",
        "authorization-mode": "RBAC",
    }
    command = [find_peer("kube-apiserver"), *(f"--{name}={value}" for name, value in options.items())]
    return Server(command, address, directory / "apiserver.log")


def kubeconfig(directory: Path, address: str) -> Path:
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "c", "cluster": {"server": f"https://{address}", "insecure-skip-tls-verify": True}}],
        "users": [{"name": "u", "user": {"token": TOKEN}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    }
    path = directory / "kubeconfig"
    path.write_text(yaml.safe_dump(document))
    return path
