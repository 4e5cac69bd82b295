"""The rules and dashboards of kubernetes-mixin and node-mixin, read from kube-prometheus' manifests."""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from typing import Any

import orjson
import yaml

from bench.prometheus._queries import Query
from bench.prometheus._servers import PEERS, Server

_RULES = ("kubernetesControlPlane-prometheusRule.yaml", "nodeExporter-prometheusRule.yaml")
_DASHBOARDS = "grafana-dashboardDefinitions.yaml"


def manifests() -> dict[str, bytes]:
    """Return the content of the manifests by file name, or exit if one is missing."""
    names, folder = (*_RULES, _DASHBOARDS), PEERS / "mixins"
    if not all((folder / name).exists() for name in names):
        sys.exit(f"error: this scenario needs {', '.join(names)} from kube-prometheus' manifests in {folder}")
    return {name: (folder / name).read_bytes() for name in names}


def _manifest(name: str) -> Any:
    return yaml.load(manifests()[name], yaml.CSafeLoader)


def rule_groups() -> list[Any]:
    return [group for name in _RULES for group in _manifest(name)["spec"]["groups"]]


def recording_rules() -> list[Any]:
    """Return the recording rules, each after those whose results it reads."""
    rules = [rule for group in rule_groups() for rule in group["rules"] if "record" in rule]
    order = TopologicalSorter[int]()
    for number, rule in enumerate(rules):
        words = set(re.findall(r"[\w:]+", rule["expr"])) - {rule["record"]}
        order.add(number, *(index for index, other in enumerate(rules) if other["record"] in words))
    return [rules[number] for number in order.static_order()]


def first_level_records() -> list[str]:
    """Return the metrics that are recorded from scraped series alone. Others depend on which group ends first."""
    rules = recording_rules()
    names = {rule["record"] for rule in rules}
    return sorted(names - {rule["record"] for rule in rules if names & set(re.findall(r"[\w:]+", rule["expr"]))})


def _interpolated(text: str, variables: Mapping[str, str]) -> str:
    return re.sub(r"\$\{(\w+)\}|\$(\w+)", lambda match: variables.get(match[1] or match[2], match[0]), text)


async def _variables(dashboard: Any, server: Server, time: int) -> dict[str, str]:
    """Choose each variable's first option, as Grafana does. That is "All" where the dashboard offers it."""
    variables = {"__rate_interval": "2m"}
    for variable in dashboard["templating"]["list"]:
        if match := re.fullmatch(r"label_values\((.+),\s*(\w+)\)", _interpolated(variable["query"], variables)):
            series = orjson.loads(await server.get("/api/v1/query", query=match[1], time=time))["data"]["result"]
            options = sorted({one["metric"].get(match[2], "") for one in series}) or [""]
            everything = variable.get("allValue") or "(" + "|".join(options).replace(".", r"\\.") + ")"
            variables[variable["name"]] = everything if variable.get("includeAll") else options[0]
    return variables


def _panel_queries(panels: Sequence[Any], variables: Mapping[str, str], time: int) -> Iterator[Query]:
    for panel in panels:
        last_hour = {"start": time - 3600, "end": time, "step": 60 if panel.get("interval") == "1m" else 30}
        for target in panel.get("targets", ()):
            times = {"time": time} if target.get("instant") else last_hour
            yield {"query": _interpolated(target["expr"], variables), **times}
        yield from _panel_queries(panel.get("panels", ()), variables, time)


async def dashboard_queries(server: Server, time: int) -> dict[str, Query]:
    """Return the queries of all dashboards for Linux over the hour before ``time``, by dashboard and number."""
    queries: dict[str, Query] = {}
    for config_map in _manifest(_DASHBOARDS)["items"]:
        for file, text in config_map["data"].items():
            dashboard = orjson.loads(text)
            is_of_mixins = {"kubernetes-mixin", "node-exporter-mixin"} & set(dashboard.get("tags", ()))
            if is_of_mixins and not re.search("windows|aix|darwin", file):
                own = _panel_queries(dashboard["panels"], await _variables(dashboard, server, time), time)
                queries |= {f"{file.removesuffix('.json')}#{number}": query for number, query in enumerate(own)}
    return queries
