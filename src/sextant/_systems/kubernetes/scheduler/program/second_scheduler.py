"""The command line of a second scheduler, which brings Python plug-ins to any cluster."""

import argparse
import asyncio
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.platform import signals
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery.validation import dns1123_label
from sextant._shared.kube.client.shipping import command
from sextant._shared.kube.client.shipping.program import Grant, Program, Settings
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.extension.deployment import delegation_grants, secure_port_fields
from sextant._systems.kubernetes.scheduler.podinfo import DEFAULT_NAME
from sextant._systems.kubernetes.scheduler.program.flags import SECURE_PORT, kube_scheduler
from sextant._systems.kubernetes.scheduler.program.standalone import Standalone, StandaloneConfig

_ROLES: Final = ("kube-scheduler", "volume-scheduler")
"""The cluster's own roles, which follow its version."""


def main(
    name: str,
    plugins: Sequence[Factory[Any, Any]],
    arguments: Sequence[str] | None = None,
    *,
    rules: Sequence[JSONObject] = (),
) -> None:
    """Schedule the pods whose ``schedulerName`` is ``name`` with the default plug-ins and ``plugins``.

    ``arguments`` are kube-scheduler's flags, or the command ``manifests``; by default those of the process. The Lease
    is also called ``name``. ``rules`` are further RBAC rules for the manifests, for what the plug-ins read.
    """
    if problems := dns1123_label(name):
        raise ValueError(f"the scheduler's name {name!r} also names its Deployment: {problems[0]}")
    if name in (DEFAULT_NAME, "kube-scheduler"):
        raise ValueError(f"{name!r} is taken by the cluster's own scheduler: choose another name")
    words = sys.argv[1:] if arguments is None else arguments
    if words and words[0] == "manifests":
        parser = argparse.ArgumentParser(f"{name} manifests", description="Print RBAC rules and a Deployment.")
        command.add_arguments(parser)
        command.write_manifests(parser.parse_args(words[1:]), partial(_describe, name, rules))
        return
    if {"-h", "--help"} & set(words):
        sys.stdout.write(f"The scheduler {name}. 'manifests --help' tells how to deploy it. It runs as:\n\n")
    if code := kube_scheduler([f"--leader-elect-resource-name={name}", *words], partial(_serve, name, plugins)):
        sys.exit(code)


def _describe(name: str, rules: Sequence[JSONObject], settings: Settings) -> Program:
    leases = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"]}
    election = [leases | {"verbs": ["create"]}, leases | {"resourceNames": [name], "verbs": ["get", "update"]}]
    grants = [Grant(f"{name}-{role}", existing_role=("ClusterRole", f"system:{role}")) for role in _ROLES]
    grants += [*delegation_grants(name), Grant(f"{name}-leader-election", election, settings.namespace)]
    if rules:
        grants.append(Grant(name, rules))
    return Program(
        name,
        ["--bind-address=0.0.0.0", f"--leader-elect-resource-namespace={settings.namespace}"],
        container="scheduler",
        container_fields=secure_port_fields(SECURE_PORT),
        grants=grants,
    )


def _serve(
    name: str,
    plugins: Sequence[Factory[Any, Any]],
    systems: Mapping[str, StandaloneConfig],
    *,
    log_format: str = "text",
    level: str = "info",
) -> int:
    [config] = systems.values()
    config = replace(config, scheduler=replace(config.scheduler, name=name, plugins=plugins))
    logs.configure("json" if log_format == "json" else "text", level)
    try:
        asyncio.run(_run(config))
    except (SextantError, TransportError, OSError) as error:
        sys.stderr.write(f"Error: {one_sentence(error)}\n")
        return 1
    return 0


async def _run(config: StandaloneConfig) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signals.add_handler(number, stop.set)
    async with running({"scheduler": Standalone(config)}):
        await stop.wait()
