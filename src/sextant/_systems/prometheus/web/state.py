"""The endpoints for targets, rules, alerts, Alertmanagers and metric metadata."""

import hashlib
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import orjson

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.promlib import relabel
from sextant._shared.promlib.config.encode import dump, to_plain
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.labels import labels_of, matches_all
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._shared.promlib.scrape.pool import ActiveTarget, ScrapePool
from sextant._systems.prometheus.notifier.manager import Notifier
from sextant._systems.prometheus.promql import ParseError
from sextant._systems.prometheus.rules.alerts import Alert
from sextant._systems.prometheus.rules.evaluation import AlertingRule, Rule
from sextant._systems.prometheus.rules.groups import Group
from sextant._systems.prometheus.rules.manager import RuleManager
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.responses import Answer, ApiError, ErrorType, invalid

NEVER: Final = "0001-01-01T00:00:00Z"
_TRUE: Final = frozenset({"1", "t", "true"})
_FALSE: Final = frozenset({"0", "f", "false"})


def moment(seconds: float) -> str:
    """Format Unix seconds as an RFC 3339 time in UTC, as Go's JSON encoding does. 0 gives Go's zero time."""
    if not seconds:
        return NEVER
    text = datetime.fromtimestamp(seconds, UTC).isoformat(timespec="microseconds").removesuffix("+00:00")
    return text.rstrip("0").removesuffix(".") + "Z"


class Targets:
    """The ``targets``, ``scrape_pools`` and ``metadata`` endpoints. ``global_url`` gives a target's external URL."""

    def __init__(self, scrapes: ScrapeManager, global_url: Callable[[str], str]) -> None:
        self._scrapes = scrapes
        self._global_url = global_url

    async def targets(self, form: Form) -> Answer:
        state, wanted = form.text("state").lower(), form.text("scrapePool")
        pools = [(name, pool) for name, pool in sorted(self._scrapes.pools.items()) if wanted in ("", name)]
        has_active, has_dropped = state in ("", "any", "active"), state in ("", "any", "dropped")
        active = [self._target(name, target) for name, pool in pools for target in pool.active] if has_active else []
        dropped = [
            {"discoveredLabels": dict(labels), "scrapePool": name}
            for name, pool in pools
            for labels in (pool.dropped if has_dropped else ())
        ]
        counts = {name: pool.dropped_count for name, pool in self._scrapes.pools.items()} if has_dropped else None
        return Answer({"activeTargets": active, "droppedTargets": dropped, "droppedTargetCounts": counts})

    def _target(self, pool: str, one: ActiveTarget) -> dict[str, Any]:
        target, state = one.target, one.state
        return {
            "discoveredLabels": dict(one.discovered),
            "labels": dict(target.labels),
            "scrapePool": pool,
            "scrapeUrl": target.url,
            "globalUrl": self._global_url(target.url),
            "lastError": state.last_error,
            "lastScrape": moment(state.last_scrape),
            "lastScrapeDuration": state.last_duration,
            "health": state.health,
            "scrapeInterval": str(target.interval),
            "scrapeTimeout": str(target.timeout),
        }

    async def pools(self, _form: Form) -> Answer:
        return Answer({"scrapePools": sorted(self._scrapes.pools)})

    async def pool_config(self, form: Form) -> Answer:
        return Answer({"yaml": dump(self._pool(form).job)})

    async def relabel_steps(self, form: Form) -> Answer:
        """Return the labels after each of a job's relabeling rules."""
        pool = self._pool(form)
        if not form.text("labels"):
            raise ApiError(ErrorType.BAD_DATA, "no labels parameter provided")
        try:
            labels = {str(name): str(value) for name, value in orjson.loads(form.text("labels")).items()}
        except (orjson.JSONDecodeError, AttributeError) as error:
            raise ApiError(ErrorType.BAD_DATA, f"error parsing labels: {error}") from error
        found = relabel.explain(pool.job.relabel_configs, labels)
        steps = [
            {"rule": to_plain(step.rule), "output": dict(step.labels) if step.is_kept else {}, "keep": step.is_kept}
            for step in found
        ]
        rest = pool.job.relabel_configs[len(found) :]
        return Answer({"steps": steps + [{"rule": to_plain(rule), "output": {}, "keep": False} for rule in rest]})

    def _pool(self, form: Form) -> ScrapePool:
        name = form.text("scrapePool")
        if not name:
            raise ApiError(ErrorType.BAD_DATA, "no scrapePool parameter provided")
        if name not in self._scrapes.pools:
            raise ApiError(ErrorType.BAD_DATA, f'error retrieving scrape config: scrape pool "{name}" not found')
        return self._scrapes.pools[name]

    async def target_metadata(self, form: Form) -> Answer:
        limit, metric, selector = _count(form, "limit"), form.text("metric"), form.text("match_target")
        try:
            matchers = form.selector(selector) if selector else ()
        except ParseError as error:
            raise invalid("match_target", error) from error
        found: list[dict[str, Any]] = []
        for active in self._active():
            if matches_all(matchers, active.target.labels):
                target = dict(active.target.labels)
                found += [
                    {"target": target, **({} if metric else {"metric": name}), **_described(known)}
                    for name, known in active.state.metadata.items()
                    if metric in ("", name)
                ]
        return Answer(found if limit < 0 else found[:limit])

    async def metadata(self, form: Form) -> Answer:
        limit, each, metric = _count(form, "limit"), _count(form, "limit_per_metric"), form.text("metric")
        found: dict[str, list[dict[str, str]]] = {}
        for target in self._active():
            for name, known in target.state.metadata.items():
                described = _described(known)
                if metric not in ("", name) or described in found.get(name, ()):
                    continue
                if each <= 0 or len(found.get(name, ())) < each:
                    found.setdefault(name, []).append(described)
        return Answer(found if limit < 0 else dict(list(found.items())[:limit]))

    def _active(self) -> Iterable[ActiveTarget]:
        return (target for _, pool in sorted(self._scrapes.pools.items()) for target in pool.active)


def _described(metadata: Metadata) -> dict[str, str]:
    return {"type": metadata.type, "help": metadata.help, "unit": metadata.unit}


def _count(form: Form, name: str) -> int:
    text = form.text(name)
    if not text:
        return -1
    try:
        return int(text)
    except ValueError as error:
        raise ApiError(ErrorType.BAD_DATA, f"{name} must be a number") from error


class Alerting:
    """The handlers of the ``rules``, ``alerts`` and ``alertmanagers`` API endpoints."""

    def __init__(self, rules: RuleManager, notifier: Notifier) -> None:
        self._rules = rules
        self._notifier = notifier

    async def alertmanagers(self, _form: Form) -> Answer:
        active, dropped = self._notifier.active, self._notifier.dropped
        return Answer(
            {
                "activeAlertmanagers": [{"url": url} for url in active],
                "droppedAlertmanagers": [{"url": url} for url in dropped],
            }
        )

    async def alerts(self, _form: Form) -> Answer:
        rules = [rule for group in self._rules.groups for rule in group.alerting_rules]
        return Answer({"alerts": [_alert(alert) for rule in rules for alert in rule.active_alerts]})

    async def rules(self, form: Form) -> Answer:
        kind = form.text("type").lower()
        if kind not in ("", "alert", "record"):
            raise invalid("type", f'not supported value "{kind}"')
        excludes = form.text("exclude_alerts").lower()
        if excludes and excludes not in _TRUE | _FALSE:
            text = f'error converting exclude_alerts: strconv.ParseBool: parsing "{excludes}": invalid syntax'
            raise invalid("exclude_alerts", text)
        most, token = _page(form)
        groups: Sequence[Group] = self._rules.groups
        if most and token:
            groups = groups[next((at for at, one in enumerate(groups) if _token(one) == token), len(groups)) :]
            if not groups:
                text = f"invalid group_next_token '{token}'. were rule groups changed?"
                raise invalid("group_next_token", text)
        found: list[dict[str, Any]] = []
        for group in groups:
            rules = _rules(group, form, kind, has_alerts=excludes not in _TRUE)
            if not rules:
                continue
            if most and len(found) == most:
                return Answer({"groups": found, "groupNextToken": _token(group)})
            found.append(_group(group, rules))
        return Answer({"groups": found})


def _page(form: Form) -> tuple[int, str]:
    """Return the pagination parameters: the group limit (0 for all) and the next-page token."""
    limit, token = form.text("group_limit"), form.text("group_next_token")
    if token and not limit:
        raise invalid("group_next_token", "group_limit needs to be present in order to paginate over the groups")
    if not limit:
        return 0, ""
    try:
        most = int(limit)
    except ValueError as error:
        text = f'group_limit needs to be a valid number: strconv.ParseInt: parsing "{limit}": invalid syntax'
        raise invalid("group_limit", text) from error
    if most <= 0:
        raise invalid("group_limit", "group_limit needs to be greater than 0")
    return most, token


def _token(group: Group) -> str:
    return hashlib.sha256(f"{group.file};{group.name}".encode()).hexdigest()


def _group(group: Group, rules: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "name": group.name,
        "file": group.file,
        "rules": rules,
        "interval": group.interval,
        "limit": group.limit,
        "evaluationTime": group.duration,
        "lastEvaluation": moment(group.evaluated_at),
    }


def _rules(group: Group, form: Form, kind: str, *, has_alerts: bool) -> list[dict[str, Any]]:
    names, groups, files = form.texts("rule_name[]"), form.texts("rule_group[]"), form.texts("file[]")
    if (groups and group.name not in groups) or (files and group.file not in files):
        return []
    selectors = form.matchers()
    return [
        _rule(rule, has_alerts=has_alerts)
        for rule in group.rules
        if kind in ("", "alert" if isinstance(rule, AlertingRule) else "record")
        and (not names or rule.name in names)
        and (not selectors or any(matches_all(selector, labels_of(rule.labels)) for selector in selectors))
    ]


def _rule(rule: Rule, *, has_alerts: bool) -> dict[str, Any]:
    status = rule.status
    common: dict[str, Any] = {"name": rule.name, "query": str(rule.expr), "labels": dict(rule.labels)}
    common |= {
        "health": status.health,
        "evaluationTime": status.duration,
        "lastEvaluation": moment(status.evaluated_at),
    }
    if status.last_error:
        common["lastError"] = status.last_error
    if not isinstance(rule, AlertingRule):
        return common | {"type": "recording"}
    return common | {
        "type": "alerting",
        "state": str(rule.state),
        "duration": rule.hold,
        "keepFiringFor": rule.keep_firing_for,
        "annotations": dict(rule.annotations),
        "alerts": [_alert(alert) for alert in rule.active_alerts] if has_alerts else None,
    }


def _alert(alert: Alert) -> dict[str, Any]:
    found: dict[str, Any] = {"labels": dict(alert.labels), "annotations": dict(alert.annotations)}
    found |= {"state": str(alert.state), "activeAt": moment(alert.active_at), "value": _scientific(alert.value)}
    if alert.keep_firing_since:
        found["keepFiringSince"] = moment(alert.keep_firing_since)
    return found


def _scientific(value: float) -> str:
    """Format a float in scientific notation like Go's ``%e``, with the fewest digits: ``1.5e+01``."""
    text = format_general(value)
    if "N" in text or "I" in text:
        return text
    digits = repr(value).replace("-", "").partition("e")[0].replace(".", "").strip("0")
    return f"{value:.{max(len(digits) - 1, 0)}e}"
