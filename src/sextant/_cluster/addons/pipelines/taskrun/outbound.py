"""Passes the controller's proxy and CA settings on to steps, in Secrets, since a proxy's URL may hold a password."""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Self

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.secrets import split_login
from sextant._shared.kube.kinds.hostports import LOOPBACK_NAMES
from sextant._shared.wire.http.proxies import PROXY_VARIABLES, is_loopback
from sextant._shared.wire.trust import BUNDLE_VARIABLES, names_roots, pem_bundle, system_roots

_VOLUME, _DIRECTORY, _KEY = "tekton-internal-ca", "/tekton/ca", "ca-bundle.pem"


@dataclass(frozen=True, slots=True)
class StepOutbound:
    """The proxies, by their variables in upper case, and the CA bundle for steps. Empty by default."""

    proxies: Mapping[str, str] = field(default_factory=dict, repr=False)
    no_proxy: str = ""
    bundle: str = field(default="", repr=False)
    withholds_login: bool = False

    @classmethod
    def of(cls, environment: Mapping[str, str], *, shares_login: bool = False) -> Self:
        """Read the settings. A proxy alone brings the bundle too: its CA may be installed among the system's roots."""

        def value(name: str) -> str:
            return environment.get(name) or environment.get(name.lower()) or ""

        given = {name: value(name) for name in PROXY_VARIABLES if value(name)}
        proxies = given if shares_login else {name: _without_login(url) for name, url in given.items()}
        bundle = pem_bundle(tuple(system_roots(environment))) if proxies or names_roots(environment) else b""
        return cls(proxies, value("NO_PROXY"), bundle.decode(), withholds_login=proxies != given)

    @property
    def bundle_name(self) -> str:
        """The name of the Secret with the bundle. It is large, so the runs of a namespace share it."""
        return f"sextant-ca-bundle-{hashlib.sha256(self.bundle.encode()).hexdigest()[:10]}"

    def bundle_secret(self) -> JSONObject:
        metadata = {"name": self.bundle_name}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {_KEY: self.bundle}}

    def variables(self, pod_spec: JSONObject, forwarded_ports: Collection[int] = ()) -> dict[str, str]:
        """Return the variables for a pod.

        A proxy on the host's loopback is of use only in the host's network, or if its port is forwarded to the pod.
        """
        forwarded = {f"{host}:{port}" for host in LOOPBACK_NAMES for port in forwarded_ports}

        def is_reachable(url: str) -> bool:
            address = _without_login(url).rpartition("://")[2].rstrip("/").lower()
            return bool(pod_spec.get("hostNetwork")) or address in forwarded or not is_loopback(address)

        variables = {name: url for name, url in self.proxies.items() if is_reachable(url)}
        variables |= {"NO_PROXY": self.no_proxy} if variables else {}
        variables |= {name.lower(): value for name, value in variables.items()}
        return variables | (dict.fromkeys(BUNDLE_VARIABLES, f"{_DIRECTORY}/{_KEY}") if self.bundle else {})

    def inject(self, pod_spec: JSONObject, variables_secret: str) -> None:
        """Give each container the bundle, and the Secret with ``variables``. What a step sets itself wins."""
        for container in (*pod_spec["initContainers"], *pod_spec["containers"]):
            container["envFrom"] = [{"secretRef": {"name": variables_secret}}, *container.get("envFrom", ())]
            own = {entry["name"]: entry for entry in container.get("env", ())}
            twins = [  # programs prefer different spellings, and ours must not hide the step's
                entry | {"name": name.swapcase()}
                for name, entry in own.items()
                if name.upper() in (*PROXY_VARIABLES, "NO_PROXY") and name.swapcase() not in own
            ]
            container["env"] = [*container.get("env", ()), *twins]
            if self.bundle:
                container["volumeMounts"].append({"name": _VOLUME, "mountPath": _DIRECTORY, "readOnly": True})
        if self.bundle:
            pod_spec["volumes"].append({"name": _VOLUME, "secret": {"secretName": self.bundle_name}})


def _without_login(url: str) -> str:
    scheme, _, rest = split_login(url)
    return scheme + rest
