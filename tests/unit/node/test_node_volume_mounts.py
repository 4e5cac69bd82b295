"""How volumes are mounted into containers."""

from pathlib import Path

from sextant._systems.kubernetes.node.volumes.atomic_writer import PayloadFile, write_payload
from sextant._systems.kubernetes.node.volumes.manager import container_mounts


def readonly_by_path(pod_dir: Path, volumes: dict[str, Path], **options: bool) -> dict[str, bool]:
    wanted = [{"name": name, "mountPath": f"/{name}", **options} for name in volumes]
    mounts = container_mounts({"name": "c", "volumeMounts": wanted}, volumes, {}, pod_dir, 0)
    return {one["containerPath"]: bool(one.get("readonly")) for one in mounts}


def test_files_that_the_agent_writes_cannot_be_written_by_containers(tmp_path: Path):
    """Through a link put in the agent's way, root would write a Secret's text wherever a container likes."""
    place = tmp_path / "volumes"
    write_payload(place / "config", {"a/b": PayloadFile(b"x", 0o644)})
    write_payload(place / "empty", {})
    (place / "scratch").mkdir()
    host = tmp_path / "elsewhere"
    write_payload(host, {"a": PayloadFile(b"x", 0o644)})
    volumes = {"config": place / "config", "empty": place / "empty", "scratch": place / "scratch", "host": host}
    assert readonly_by_path(tmp_path, volumes) == {"/config": True, "/empty": True, "/scratch": False, "/host": False}
    assert readonly_by_path(tmp_path, {"scratch": place / "scratch"}, readOnly=True) == {"/scratch": True}
