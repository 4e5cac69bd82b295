"""The state of a test cluster after its command: a summary for the terminal, and the files of ``--report``."""

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._cluster.installed import installed
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.secrets import is_secret_name, mask_options, mask_secrets
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import CORE_EVENTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.diff import holds_secrets
from sextant._tools.diagnosis.snapshot import last_seen
from sextant._tools.diagnosis.wording import printable

if TYPE_CHECKING:
    from sextant._tools.diagnosis import collector, engine, rule
    from sextant._tools.diagnosis import report as findings_report
else:  # every envtest suite waits for a summary, and that of an API server alone needs no rules
    collector = DeferredModule("sextant._tools.diagnosis.collector")
    engine = DeferredModule("sextant._tools.diagnosis.engine")
    rule = DeferredModule("sextant._tools.diagnosis.rule")
    findings_report = DeferredModule("sextant._tools.diagnosis.report")

LAST_EVENTS = 15
_REDACTED = "REDACTED"
_CERTIFICATES = re.compile(r"(-----BEGIN CERTIFICATE-----[^-]++-----END CERTIFICATE-----\s*+)+")
_NOT_DIAGNOSED = "Under --api-only, objects that nothing acts on are expected, so only --report diagnoses the cluster."


async def summarize(client: RestClient, report: Path | None = None, *, is_api_only: bool = False) -> str:
    """Return the findings of ``sextant why`` and the last events. Write them and all objects to ``report``."""
    lines = [_NOT_DIAGNOSED] if is_api_only and report is None else await _findings(client)
    events = (await client.list(CORE_EVENTS))["items"] or []
    events.sort(key=lambda event: (last_seen(event)[:19], int(meta.resource_version(event))))
    if report is not None:
        (report / "why.txt").write_text(click.unstyle("\n".join(lines)) + "\n", "utf-8")
        (report / "events.txt").write_text("".join(f"{_event_line(event)}\n" for event in events), "utf-8")
        (report / "objects.yaml").write_text(await _objects(client), "utf-8")
    if last := events[-LAST_EVENTS:]:
        lines += ["", "Last events:", *(f"  {_event_line(event)}" for event in last)]
    return "\n".join(lines)


async def _findings(client: RestClient) -> list[str]:
    snapshot = await collector.collect(client)
    findings = engine.diagnose(snapshot, None, rule.registered_rules(installed()))
    lines = list(findings_report.format_findings(findings)) or [findings_report.format_verdict(snapshot)]
    lines += findings_report.format_unreadable(snapshot)
    return lines


def _event_line(event: JSONObject) -> str:
    about = event["involvedObject"]
    place = f" in {about['namespace']}" if about.get("namespace") else ""
    count = (event.get("series") or event).get("count", 1)
    return printable(
        f"{last_seen(event)[:19]}Z {event.get('type', ''):<7} {event.get('reason', '')} "
        f"{about.get('kind', '').lower()}/{about.get('name', '')}{place}: {mask_secrets(event.get('message', ''))}"
        + (f" (x{count})" if count > 1 else "")
    )


async def _objects(client: RestClient) -> str:
    """Return every object but the events as YAML. A comment names each resource that could not be listed."""
    objects, gaps = [], []
    for served in (await Discovery(client).mapper()).preferred():
        resource = served.type
        if "list" not in served.verbs or (resource.kind == "Event" and resource.group in {"", "events.k8s.io"}):
            continue
        try:
            items = (await client.list(resource))["items"] or ()
        except StatusError as error:  # as when the command served a conversion webhook
            gaps.append(f"# {resource.plural} were not listed: {printable(str(error))}\n")
            continue
        objects += [_redacted({"apiVersion": resource.api_version, "kind": resource.kind, **item}) for item in items]
    return "".join(gaps) + yamlio.dump_all(objects)


def _redacted(obj: JSONObject) -> JSONObject:
    """Return an object without a Secret's values and what looks like a secret, since CI systems publish reports.

    If it has any, its annotations lose their values too: kubectl, kopf and kapp each keep a copy of the object in one.
    """
    if obj["kind"] == "CustomResourceDefinition":
        return obj
    redacted: JSONObject = _without_secrets(obj)
    if holds_secrets(obj):
        redacted["data"] = dict.fromkeys(obj.get("data") or (), _REDACTED)
    if holds_secrets(obj) or redacted != obj:
        redacted["metadata"]["annotations"] = dict.fromkeys(meta.annotations(obj), _REDACTED)
    return redacted


def _without_secrets(value: Any, name: str = "") -> Any:
    """Copy a value, which is under the key ``name`` or sets the variable of that name."""
    if isinstance(value, list):
        items = mask_options(value) if name in ("command", "args") else value
        return [_without_secrets(item, name) for item in items]
    if isinstance(value, dict):
        variable = str(value.get("name", name))
        copied = {key: _without_secrets(inner, variable if key == "value" else key) for key, inner in value.items()}
        for section in ("data", "stringData"):
            if value.get("kind") == "Secret" and isinstance(value.get(section), dict):  # also in a custom resource
                copied[section] = dict.fromkeys(value[section], _REDACTED)
        return copied
    if not isinstance(value, str) or name in ("name", "caBundle") or _CERTIFICATES.fullmatch(value):
        return value
    return _REDACTED if is_secret_name(name) else mask_secrets(value)
