"""A cluster's default alerts, configuration keys, bundled parts and backups."""

import json
import re

import msgspec

from doc_blocks import names, table
from sextant._cluster.bundled.parts import PARTS
from sextant._cluster.defaults.config_files import ALERTS_FILE
from sextant._cluster.supervision.backup_schedule import Schedule
from sextant._shared.foundation.config import read_mapping
from sextant._shared.kube.kinds.versions.gates import GATES
from sextant._systems.kubernetes.node.kubeletconfig import _Document


def alerts() -> str:
    rules = [rule for group in read_mapping(ALERTS_FILE)["groups"] for rule in group["rules"] if "alert" in rule]
    rows = [
        (f"`{rule['alert']}`", _plain(rule["annotations"]["summary"]), rule.get("for", ""), rule["labels"]["severity"])
        for rule in rules
    ]
    return table(["Alert", "Summary", "After", "Severity"], rows)


def _plain(template: str) -> str:
    """Write ``{{ $labels.node }}`` as ``NODE``, and quoted commands as code."""
    text = re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", lambda match: match[1].upper(), template)
    return re.sub(r"'(sextant .*?)'", r"`\1`", text)


def kubelet_keys() -> str:
    return _defaults(_Document())


def backup_keys() -> str:
    return _defaults(Schedule())


def _defaults(config: msgspec.Struct) -> str:
    lines = [f"{key}: {json.dumps(value)}" for key, value in msgspec.to_builtins(config).items()]
    return "\n".join(["```yaml", *lines, "```"])


def bundled_parts() -> str:
    rows = [(f"`{part.name}`", part.summary, part.k3s_name and f"`{part.k3s_name}`") for part in PARTS]
    return table(["Part", "What it is", "k3s's name, also accepted"], rows)


def feature_gates() -> str:
    return names(sorted(GATES))
