"""Watches ServiceMonitors, PodMonitors and PrometheusRules, and keeps their scrape jobs and rule groups current."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.egress import read_allow_list
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.monitoring import POD_MONITORS, PROMETHEUS_RULES, SERVICE_MONITORS
from sextant._shared.kube.client.resources import NAMESPACES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.prometheus.config_loader import LoadedConfig
from sextant._systems.prometheus.monitors.credentials import AssetStore, ForbiddenError
from sextant._systems.prometheus.monitors.specs import RejectedError
from sextant._systems.prometheus.monitors.translation import JobContext, Translation, translate_monitor, translate_rules

REREAD_SECONDS: Final = 30.0
"""How often a monitor's Secrets and ConfigMaps are read again. Polling needs no permission to list Secrets."""
_RETRY_SECONDS: Final = 5.0
_GRANT_SECONDS: Final = 15.0
"""How long the control plane may take to grant access to a new monitor's Secrets."""
_GATHER_SECONDS: Final = 0.2
_NOTHING: Final = Translation()
_PRIVILEGED: Final = "pod-security.kubernetes.io/enforce notin (baseline,restricted)"
"""Selects the namespaces that are no tenant's: whoever creates pods there has the node."""

logger = logging.getLogger("sextant.metrics.monitors")


class MonitorController:
    """The component that adds a cluster's monitoring objects to the server's configuration.

    It calls ``apply`` after they change. An invalid object is left out with a warning event, and affects no other.
    """

    _client: RestClient
    _events: EventRecorder
    _loaded: LoadedConfig

    def __init__(self, kubeconfig: Path, apply: Callable[[], Awaitable[None]], *, finds_tenants: bool = False) -> None:
        """``finds_tenants`` watches the namespaces too, which ``tenant_jobs`` needs."""
        self._finds_tenants = finds_tenants
        self._privileged_namespaces: SharedInformer | None = None
        self._kubeconfig = kubeconfig.absolute()
        self._apply = apply
        self._informers: dict[str, SharedInformer] = {}
        self._runners: dict[str, Runner] = {}
        self._translations: dict[tuple[str, str], Translation] = {}
        self._reported: dict[tuple[str, str], tuple[str, str]] = {}
        """The UID and the last warning of each object, so that rereading its Secrets repeats no event."""
        self._forbidden_since: dict[tuple[str, str], float] = {}
        self._seen_rules: set[str] = set()
        self._changed = asyncio.Event()
        self._tasks = TaskSet(lambda error: logger.error("monitors are no longer watched", exc_info=error))

    def configure(self, loaded: LoadedConfig) -> None:
        """Take the defaults of a newly loaded configuration, and translate all objects again."""
        self._loaded = loaded
        for kind, informer in self._informers.items():
            self._runners[kind].enqueue_all(meta.key_of(obj) for obj in informer.store.list())

    def extend(self, loaded: LoadedConfig) -> LoadedConfig:
        """Return ``loaded`` with the objects' jobs and rule groups. A file's job replaces one of the same name."""
        translations = [self._translations[key] for key in sorted(self._translations)]
        taken = {job.job_name for job in loaded.jobs}
        jobs = [job for translation in translations for job in translation.jobs if job.job_name not in taken]
        groups = [group for translation in translations for group in translation.groups]
        return replace(loaded, jobs=[*loaded.jobs, *jobs], groups=[*loaded.groups, *groups])

    def tenant_jobs(self) -> set[str]:
        """Return the names of the jobs whose monitor's namespace enforces Pod Security, or is not known yet."""
        informer = self._privileged_namespaces
        privileged = set(map(meta.name, informer.store.list() if informer else ()))
        return {
            job.job_name
            for (_, key), translation in self._translations.items()
            if key.partition("/")[0] not in privileged
            for job in translation.jobs
        }

    def announce_replacement(self, job_name: str, fallback: str) -> None:
        """Record an event on the monitor of a job, if it has one, that says which fallback job it has suspended."""
        for (kind, key), translation in self._translations.items():
            if any(job.job_name == job_name for job in translation.jobs) and (
                obj := self._informers[kind].store.get(key)
            ):
                message = f"the bundled job {fallback} is suspended while this monitor scrapes the same"
                self._events.normal(obj, "BundledPartReplaced", message)

    async def start(self, host: Host) -> None:
        self._client = connect(
            load_client_config([self._kubeconfig]), user_agent="metrics", clock=host.clock, multiplexes=True
        )
        self._events = EventRecorder(self._client, "metrics")
        loops = [self._events.run, self._apply_changes]
        for resource in (SERVICE_MONITORS, POD_MONITORS, PROMETHEUS_RULES):
            kind = resource.kind
            informer = self._informers[kind] = SharedInformer(self._client, resource)
            runner = self._runners[kind] = Runner(resource.plural, partial(self._reconcile, kind), host.clock)
            runner.watch(informer, when=_is_spec_changed)
            loops += [partial(self._watch, informer), runner.run]
        if self._finds_tenants:
            selection = Selection(labels=_PRIVILEGED, metadata_only=True)
            self._privileged_namespaces = SharedInformer(self._client, NAMESPACES, selection=selection)
            loops.append(self._privileged_namespaces.run)
        for loop in loops:
            self._tasks.spawn(guard("monitors", loop, host.clock, Backoff(maximum=30.0), logger), name="monitors")

    async def stop(self) -> None:
        await self._tasks.cancel()
        if self._informers:
            self._informers = {}
            await self._client.close()

    async def _watch(self, informer: SharedInformer) -> None:
        """Run an informer once its resource is served, so that a cluster without the CRD does not fill the log."""
        while True:
            try:
                await self._client.list(informer.resource, limit=1)
            except (StatusError, TransportError) as error:
                if isinstance(error, StatusError) and error.code == 404:
                    await self._client.clock.sleep(REREAD_SECONDS)
                    continue
            await informer.run()  # it logs and retries any other error

    async def _apply_changes(self) -> None:
        while True:
            await self._changed.wait()
            await self._client.clock.sleep(_GATHER_SECONDS)
            self._changed.clear()
            await self._apply()

    async def _reconcile(self, kind: str, key: str) -> Result | None:
        obj, now = self._informers[kind].store.get(key), self._client.clock.monotonic()
        forbidden_since = self._forbidden_since.pop((kind, key), now)
        if obj is None:
            self._reported.pop((kind, key), None)
            self._seen_rules.discard(key)
            self._store(kind, key, _NOTHING)
            return None
        assets = AssetStore(self._client, meta.namespace(obj))
        try:
            translation = await self._translate(obj, assets)
        except RejectedError as error:
            if isinstance(error, ForbiddenError):
                self._forbidden_since[kind, key] = forbidden_since
                if now - forbidden_since < _GRANT_SECONDS:
                    return Result(after=0.5)
            self._store(kind, key, _NOTHING)
            self._report(obj, "InvalidConfiguration", f'"{key}" was rejected due to invalid configuration: {error}')
            return Result(after=_RETRY_SECONDS) if assets.was_used else None
        self._store(kind, key, translation)
        ignored = ", ".join(translation.ignored)
        self._report(obj, "UnsupportedField", ignored and f"not supported, and so without effect: {ignored}")
        return Result(after=REREAD_SECONDS) if assets.was_used else None

    async def _translate(self, obj: JSONObject, assets: AssetStore) -> Translation:
        if obj["kind"] != PROMETHEUS_RULES.kind:
            egress = EgressPolicy(partial(read_allow_list, self._client))
            namespaces = self._privileged_namespaces
            is_privileged = namespaces is not None and namespaces.store.get(meta.namespace(obj)) is not None
            context = JobContext(self._kubeconfig, self._loaded.config.global_, egress, is_privileged)
            return await translate_monitor(obj, assets, context)
        translation = await asyncio.to_thread(translate_rules, obj, self._loaded.rule_defaults)
        if meta.key_of(obj) not in self._seen_rules:  # its alerts may have been pending before the server restarted
            self._seen_rules.add(meta.key_of(obj))
            for group in translation.groups:
                for rule in group.alerting_rules:
                    rule.is_restored = False
        return translation

    def _store(self, kind: str, key: str, translation: Translation) -> None:
        former = self._translations.pop((kind, key), _NOTHING)
        if translation is not _NOTHING:
            self._translations[kind, key] = translation
        if former.groups or translation.groups or former.jobs != translation.jobs:
            self._changed.set()

    def _report(self, obj: JSONObject, reason: str, message: str) -> None:
        """Record a warning event and log it, unless ``message`` is empty or is the object's last one."""
        key, report = (obj["kind"], meta.key_of(obj)), (meta.uid(obj), message)
        if message and self._reported.get(key) != report:
            logger.warning("%s %s: %s", *key, message)
            self._events.warning(obj, reason, message)
        self._reported[key] = report


def _is_spec_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    return old is None or new is None or (meta.uid(old), old.get("spec")) != (meta.uid(new), new.get("spec"))
