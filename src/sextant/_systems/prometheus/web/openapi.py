"""Generates ``openapi.yaml`` from the route table, so that it lists exactly the endpoints that are served."""

from typing import Final

import yaml

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.prometheus.web.router import API, READ, WebRouter

_SELECTION: Final = "match[] start end limit"
_SEARCH: Final = (
    f"{_SELECTION} search[] fuzz_threshold fuzz_alg case_sensitive sort_by sort_dir include_score batch_size"
)
_PARAMETERS: Final = {
    "/query": "query! time timeout limit lookback_delta stats",
    "/query_range": "query! start! end! step! timeout limit lookback_delta stats",
    "/query_exemplars": "query! start end",
    "/explain_query": "query! time timeout",
    "/format_query": "query!",
    "/parse_query": "query!",
    "/labels": _SELECTION,
    "/label/{name}/values": f"name! {_SELECTION}",
    "/series": "match[]! start end limit",
    "/search/metric_names": f"{_SEARCH} include_metadata",
    "/search/label_names": _SEARCH,
    "/search/label_values": f"label! {_SEARCH}",
    "/scrape_pools/config": "scrapePool!",
    "/targets": "state scrapePool",
    "/targets/metadata": "match_target metric limit",
    "/targets/relabel_steps": "scrapePool! labels!",
    "/metadata": "metric limit limit_per_metric",
    "/rules": "type rule_name[] rule_group[] file[] match[] exclude_alerts group_limit group_next_token",
    "/status/tsdb": "limit",
    "/status/self_metrics": "metric_name_pattern",
    "/admin/tsdb/delete_series": "match[]! start end",
    "/admin/tsdb/snapshot": "skip_head format",
}
"""The parameters of each path. ``!`` marks a required one."""


async def openapi(router: WebRouter, _request: Request) -> Reply:
    routes = {path: methods for table in (router.endpoints, router.handlers) for path, (methods, _) in table.items()}
    served = {path.removeprefix(API): methods for path, methods in routes.items() if path.startswith(API)}
    paths = {
        path: {method.lower(): _operation(path) for method in methods if method != "HEAD"}
        for path, methods in sorted((served | {"/label/{name}/values": READ}).items())
    }
    document = {
        "openapi": "3.1.0",
        "info": {"title": "Prometheus API", "version": "v1"},
        "servers": [{"url": router.prefix + API}],
        "paths": paths,
    }
    return Response(
        200, [("content-type", "application/yaml; charset=utf-8")], yaml.safe_dump(document, sort_keys=False).encode()
    )


def _operation(path: str) -> JSONObject:
    parameters = [
        {
            "name": word.rstrip("!"),
            "in": "path" if word == "name!" else "query",
            "required": word.endswith("!"),
            "schema": {"type": "array", "items": {"type": "string"}} if "[]" in word else {"type": "string"},
        }
        for word in _PARAMETERS.get(path, "").split()
    ]
    return {
        "parameters": parameters,
        "responses": {"2XX": {"description": "Success."}, "default": {"description": "Error."}},
    }
