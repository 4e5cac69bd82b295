"""Gives the pipelines of an edited ``telemetry.yaml`` the check of senders that the default file has."""

from sextant._shared.foundation.formats.jsonio import JSONObject

_ADDED = "k8s_attributes/verify_senders"
_LISTENING = ("otlp", "jaeger", "zipkin", "carbon", "statsd", "syslog", "fluent_forward", "fluentforward")
"""The receivers to which a pod can send."""


def added_verification(config: JSONObject, processor: JSONObject) -> JSONObject:
    """Return what to merge over ``config`` so that each listening pipeline has a ``processor`` or its own such check.

    It comes first, since a processor such as ``batch`` drops the sender's address. The result is empty if all have one.

    Raises:
        TypeError: the pipelines are not written out.

    """
    pipelines = {}
    for name, pipeline in _section(_section(config, "service"), "pipelines").items():
        receivers, processors = _names(pipeline, "receivers"), _names(pipeline, "processors")
        is_listening = any(receiver.partition("/")[0] in _LISTENING for receiver in receivers)
        if is_listening and not any(_verifies(config, one) for one in processors):
            pipelines[name] = {"processors": [_ADDED, *processors]}
    return {"processors": {_ADDED: processor}, "service": {"pipelines": pipelines}} if pipelines else {}


def _verifies(config: JSONObject, name: str) -> bool:
    settings = _section(_section(config, "processors"), name) if name.startswith("k8s") else {}
    return isinstance(settings.get("verify_senders"), dict)


def _section(parent: object, key: str) -> JSONObject:
    if not isinstance(parent, dict) or not isinstance(section := parent.get(key) or {}, dict):
        raise TypeError(f"'{key}' is no mapping")
    return section


def _names(pipeline: object, key: str) -> list[str]:
    names = (pipeline.get(key) or []) if isinstance(pipeline, dict) else None
    if not isinstance(names, list) or not all(isinstance(name, str) and "${" not in name for name in names):
        raise TypeError(f"the {key} of a pipeline are no list of names")
    return names
