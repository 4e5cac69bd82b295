"""Writing the files of each dimension, for a given size, into a project's folder."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml

from tests.support.docker.images import IMAGE

type Manifest = dict[str, Any]

_SLEEPER = ["sh", "-c", "trap exit TERM; echo ready; sleep 9999 & wait"]


def _save(file: Path, documents: Iterable[object]) -> None:
    file.write_text(yaml.dump_all(json.loads(json.dumps(list(documents))), Dumper=yaml.CSafeDumper))


def workload(name: str, image: str = "app:1", namespace: str = "default") -> list[Manifest]:
    """Return a Service and its Deployment."""
    labels = {"app": name}
    metadata = {"name": name, "namespace": namespace}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": image}]}}
    deployment = {"selector": {"matchLabels": labels}, "template": pod}
    service = {"selector": labels, "ports": [{"name": "http", "port": 80}]}
    return [
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment},
    ]


def _config_map(name: str, data: dict[str, str]) -> Manifest:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def nothing(_folder: Path, _size: int) -> None:
    """Write no file."""


def workloads(folder: Path, size: int) -> None:
    for file, image, count in (("all", "app:1", size), ("next", "app:2", size), ("one", "app:2", 1)):
        _save(folder / f"{file}.yaml", (part for number in range(count) for part in workload(f"app-{number}", image)))


def replicas(folder: Path, size: int) -> None:
    for file, image in (("all", "app:1"), ("next", "app:2")):
        manifests = workload("app", image)
        manifests[1]["spec"]["replicas"] = size
        _save(folder / f"{file}.yaml", manifests)


def namespaces(folder: Path, size: int) -> None:
    names = [f"team-{number}" for number in range(size)]
    spaces = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in names]
    _save(folder / "all.yaml", [*spaces, *(part for name in names for part in workload("app", namespace=name))])
    _save(folder / "one.yaml", workload("app", "app:2", names[0]))


def config_maps(folder: Path, size: int) -> None:
    _save(folder / "all.yaml", (_config_map(f"map-{number}", {"text": f"{number} " * 50}) for number in range(size)))


def one_config_map(folder: Path, _size: int) -> None:
    _save(folder / "all.yaml", [_config_map("settings", {"version": "first"})])


def variables(folder: Path, size: int) -> None:
    for file in ("all", "next"):
        manifests = workload("app")
        container = manifests[1]["spec"]["template"]["spec"]["containers"][0]
        container["env"] = [{"name": f"VARIABLE_{number}", "value": file} for number in range(size)]
        _save(folder / f"{file}.yaml", manifests)


def services(folder: Path, size: int) -> None:
    """Write a Compose file in which the services depend on each other as a tree."""
    defined = {f"s{number}": {"image": IMAGE, "command": _SLEEPER} for number in range(size)}
    for number in range(1, size):
        defined[f"s{number}"]["depends_on"] = [f"s{number // 4}" if number > 3 else "s0"]
    _save(folder / "compose.yaml", [{"services": defined}])


def log_lines(folder: Path, size: int) -> None:
    script = f"trap exit TERM; seq {size} | sed 's/.*/GET item & took 5 ms/'; touch /done; sleep 9999 & wait"
    _save(folder / "compose.yaml", [{"services": {"web": {"image": IMAGE, "command": ["sh", "-c", script]}}}])


def files(folder: Path, size: int) -> None:
    """Write a project whose image and volume get a tree of small files."""
    for number in range(size):
        file = folder / "app/tree" / str(number // 50) / f"{number}.txt"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{number}\n" * 20)
    (folder / "app/Dockerfile").write_text(f"FROM {IMAGE}\nCOPY tree /tree\n")
    web = {"build": "app", "image": "web:1", "command": _SLEEPER, "volumes": ["data:/data"]}
    _save(folder / "compose.yaml", [{"services": {"web": web}, "volumes": {"data": {}}}])


def rules(folder: Path, size: int) -> None:
    alerts = [{"alert": f"Slow{n}", "expr": f'rate(calls_total{{job="{n}"}}[5m]) > 1'} for n in range(size)]
    _save(folder / "rules.yaml", [{"groups": [{"name": "alerts", "rules": alerts}]}])


def series(folder: Path, size: int) -> None:
    samples = (
        f'visits_total{{page="{n}"}} {step} {1700000000 + 15 * step}\n' for n in range(size) for step in range(5)
    )
    (folder / "visits.txt").write_text("".join(samples) + "# EOF\n")
    (folder / "page.txt").write_text("".join(f'visits_total{{page="{number}"}} 1\n' for number in range(size)))


def routes(folder: Path, size: int) -> None:
    def route(name: str) -> Manifest:
        spec = {"hosts": [name], "http": [{"route": [{"destination": {"host": name}}], "timeout": "3s"}]}
        metadata = {"name": name, "namespace": "default"}
        return {"apiVersion": "networking.istio.io/v1", "kind": "VirtualService", "metadata": metadata, "spec": spec}

    names = [f"app-{number}" for number in range(size)]
    _save(folder / "all.yaml", (part for name in names for part in (*workload(name), route(name))))
