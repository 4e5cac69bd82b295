"""The collector's configuration for pods' output. It is a file of its own, so it works with an edited one too."""

import logging
from pathlib import Path
from typing import Any

import orjson

from sextant._cluster.bundled.parts import POD_LOGS
from sextant._cluster.layout import POD_LOGS_FILE, Layout
from sextant._cluster.roles import credentials_directory
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.unmarked_agents import explorers_without_marks
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.formats import yamlio

logger = logging.getLogger("sextant.cluster")


def explorer_socket(layout: Layout) -> Path:
    """Return the socket at which the explorer answers the API server's searches."""
    return layout.run / "scratch" / "telemetry" / "explorer.sock"


def pod_logs_configuration(layout: Layout, settings: ClusterSettings) -> Path | None:
    """Write the file that ``telemetry.yaml`` is merged over. Return None if that has no explorer to store anything.

    A full disk does not prevent the start: the cluster then runs without the file.
    """
    try:
        return _write_configuration(layout, settings)
    except OSError as error:
        logger.warning("pods' output is not stored until the next start: %s", error)
        return None


def _write_configuration(layout: Layout, settings: ClusterSettings) -> Path | None:
    path, explorer = layout.root / POD_LOGS_FILE, _explorer(layout)
    if not explorer or "control-plane" in settings.without:
        path.unlink(missing_ok=True)
        return None
    # The receiver is valid even if it is unused, since telemetry.yaml may have settings for it.
    receiver: dict[str, Any] = {"directory": str(layout.root / "telemetry" / "pod-logs")}
    document: dict[str, Any] = {
        "receivers": {"pod_logs": receiver},
        "exporters": {explorer: {"private_socket": str(explorer_socket(layout))}},
    }
    if settings.node or settings.advertise_address:
        for name in _explorers_without_marks(layout, explorer):
            document["exporters"].setdefault(name, {})["hide_java_agents"] = True
    if _is_wanted(settings):
        nodes = _local_nodes(layout, settings)
        directories = [node.logs / "pods" for node in nodes.values()]
        for directory in directories:  # the sandbox mounts only what exists
            directory.mkdir(parents=True, exist_ok=True)
        receiver |= {
            "auth_type": "kubeConfig",
            "kube_config_path": str(credentials_directory(layout, "telemetry") / "kubeconfig"),
            "log_directories": list(map(str, directories)),
            "local_nodes": list(nodes),
        }
        own = layout.root / "telemetry.yaml"
        own_text = yamlio.decode(own.read_bytes(), "replace") if own.exists() else ""
        if "logs/pod_logs" not in own_text:  # other exporters would wait
            receiver["flush_interval"] = "2m"
        document["service"] = {"pipelines": {"logs/pod_logs": {"receivers": ["pod_logs"], "exporters": [explorer]}}}
    write_if_changed(path, orjson.dumps(document, option=orjson.OPT_INDENT_2).replace(b"$", b"$$"))
    return path


def pod_logs_warning(layout: Layout, settings: ClusterSettings) -> str:
    """Return a warning if the user's own ``telemetry.yaml`` keeps pods' output from being stored; else ""."""
    path = layout.root / "telemetry.yaml"
    has_collector = not settings.joined and "telemetry" not in (*settings.without, *settings.displaced)
    if not has_collector or not _is_wanted(settings) or not path.exists() or _explorer(layout):
        return ""
    return (
        f"pods' output is not stored, as no pipeline in {path} has the exporter 'explorer': "
        f"add it, or give --disable {POD_LOGS}"
    )


def _local_nodes(layout: Layout, settings: ClusterSettings) -> dict[str, Layout]:
    """Return the data directories of this machine's nodes, by their names."""
    if not settings.node:
        return {}
    further = (Layout(layout.further_nodes / str(number)) for number in range(2, settings.nodes + 1))
    return {settings.effective_node_name: layout} | {
        own.node_name: node for node in further if (own := load_settings(node))
    }


def _is_wanted(settings: ClusterSettings) -> bool:
    return POD_LOGS not in settings.disabled and bool(settings.node or settings.advertise_address)


def _own_configuration(layout: Layout) -> Any:
    return yamlio.load((layout.root / "telemetry.yaml").read_bytes(), [])


def _explorers_without_marks(layout: Layout, first: str) -> list[str]:
    try:
        return sorted(explorers_without_marks(_own_configuration(layout)))
    except TypeError, AttributeError:  # a section is a ${reference}, or invalid
        return [first]


def _explorer(layout: Layout) -> str:
    """Return the ID of the first explorer that a pipeline of ``telemetry.yaml`` uses, or ""."""
    try:
        config = _own_configuration(layout)
        used = (name for pipeline in config["service"]["pipelines"].values() for name in pipeline["exporters"])
        explorers = (name for name in used if name.partition("/")[0] == "explorer")
        return next((name for name in explorers if isinstance(config["exporters"][name], dict)), "")
    except OSError, yamlio.YAMLError, UnicodeError, KeyError, TypeError, AttributeError:
        return ""  # the collector itself says what is wrong with the file
