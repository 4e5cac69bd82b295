"""A program's objects as a Helm chart.

The objects are made with placeholders in place of the chart's values, and written as YAML. The placeholders then
become template actions, so the chart cannot differ from the plain manifests.
"""

import difflib
import re
from dataclasses import replace

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.shipping.objects import objects_of, resources_of, variables_of
from sextant._shared.kube.client.shipping.program import Describe, Settings

_NAMESPACE = "helm-release-namespace"
_VALUE = "helm-value-"
_POD_VALUES: JSONObject = {"imagePullSecrets": [], "nodeSelector": {}, "tolerations": [], "priorityClassName": ""}
_VERSION_TAG = re.compile(r":v?((?:(?:0|[1-9]\d*)\.){2}(?:0|[1-9]\d*)(?:-[0-9A-Za-z.-]+)?)(?:@.*)?$")
_UNVERSIONED = "0.0.0"


def chart_files(describe: Describe, settings: Settings) -> dict[str, str]:
    """Return the chart's files by their paths. ``settings`` become its default values."""
    program = describe(settings)
    own = _template(describe, replace(settings, cert_manager=False))
    certified = _template(describe, replace(settings, cert_manager=True))
    values = {
        "image": settings.image,
        "replicas": settings.replicas,
        "resources": resources_of(settings),
        "env": variables_of(settings),
        **_POD_VALUES,
    }
    if own != certified:
        values["certManager"] = settings.cert_manager
    files = {
        "Chart.yaml": yamlio.dump(_metadata(program.name, settings.image), sort_keys=False),
        "values.yaml": yamlio.dump(values, sort_keys=False),
        "templates/program.yaml": _either(".Values.certManager", certified, own),
    }
    if program.definitions:
        files["crds/crds.yaml"] = yamlio.dump_all(list(program.definitions))
    return files


def _metadata(name: str, image: str) -> JSONObject:
    tag = _VERSION_TAG.search(image)
    version = tag[1] if tag else _UNVERSIONED
    return {"apiVersion": "v2", "name": name, "version": version, "appVersion": version}


def _template(describe: Describe, settings: Settings) -> str:
    settings = replace(settings, namespace=_NAMESPACE, environment={})
    objects = objects_of(describe(settings), settings)
    spec = objects[-1]["spec"]
    spec["replicas"] = f"{_VALUE}replicas"
    pod = spec["template"]["spec"]
    pod |= {key: f"{_VALUE}{key}" for key in _POD_VALUES}
    [container] = pod["containers"]
    container["image"] = f"{_VALUE}image"
    container["resources"] = f"{_VALUE}resources"
    container["env"] = [*container.get("env", ()), f"{_VALUE}env"]
    return _with_actions(yamlio.dump_all(objects))


def _with_actions(text: str) -> str:
    """Turn the placeholders in YAML text into template actions."""
    text = text.replace("{{", '{{ "{{" }}')
    text = re.sub(rf"(?m)(: |- ){_NAMESPACE}$", r"\1{{ .Release.Namespace | quote }}", text)
    text = text.replace(_NAMESPACE, "{{ .Release.Namespace }}")
    text = re.sub(rf"(?m)^( *)- {_VALUE}(\w+)$", _further_items, text)
    text = re.sub(rf"(?m): {_VALUE}(replicas|image)$", r": {{ toJson .Values.\1 }}", text)
    return re.sub(rf"(?m)^( *)(\w+): {_VALUE}\w+$", _optional_field, text)


def _further_items(match: re.Match[str]) -> str:
    indent, name = match.groups()
    return _lines(indent, f"{{{{- range .Values.{name} }}}}", "- {{ toJson . }}", "{{- end }}")


def _optional_field(match: re.Match[str]) -> str:
    indent, name = match.groups()
    return _lines(indent, f"{{{{- with .Values.{name} }}}}", f"{name}: {{{{ toJson . }}}}", "{{- end }}")


def _lines(indent: str, *lines: str) -> str:
    return "\n".join(indent + line for line in lines)


def _either(condition: str, if_true: str, if_false: str) -> str:
    """Merge two templates into one, with a conditional around each run of lines in which they differ."""
    true_lines = if_true.splitlines()
    false_lines = if_false.splitlines()
    matcher = difflib.SequenceMatcher(None, true_lines, false_lines, autojunk=False)
    merged = []
    for change, true_start, true_end, false_start, false_end in matcher.get_opcodes():
        chosen = true_lines[true_start:true_end]
        otherwise = false_lines[false_start:false_end]
        if change == "equal":
            merged += chosen
        elif change == "insert":
            merged += [f"{{{{- if not {condition} }}}}", *otherwise, "{{- end }}"]
        else:
            alternative = ["{{- else }}", *otherwise] if otherwise else []
            merged += [f"{{{{- if {condition} }}}}", *chosen, *alternative, "{{- end }}"]
    return "\n".join(merged) + "\n"
