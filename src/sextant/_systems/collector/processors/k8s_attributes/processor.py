"""The ``k8s_attributes`` processor."""

from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.wire.urls import is_ip_address
from sextant._systems.collector.cluster import InformerFactory, RestClient
from sextant._systems.collector.component import Consumer, Level, Payload, Settings, Signal
from sextant._systems.collector.isolation import StatelessProcessor
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.processors.k8s_attributes.config import K8sAttributesConfig
from sextant._systems.collector.processors.k8s_attributes.containers import add_container, add_missing
from sextant._systems.collector.processors.k8s_attributes.injected import mark_injected
from sextant._systems.collector.processors.k8s_attributes.owners import Object
from sextant._systems.collector.processors.k8s_attributes.pods import Identifier, PodCache, check_environment
from sextant._systems.collector.processors.k8s_attributes.senders import Sender, SenderVerifier, export_point_identities
from sextant._systems.collector.slicing import ENCODED_ITEMS_AT_ONCE

_EXPIRY_SECONDS = 30.0
_RELATED = ("deployment", "replicaset", "statefulset", "daemonset", "job", "cronjob", "hpa")


class _GrowingMap(Map):
    """A map that finds keys by an index. No key may be removed from it."""

    __slots__ = ("_by_key",)

    def __init__(self, pairs: Any) -> None:
        super().__init__(pairs)
        self._by_key = {pair.key: pair for pair in reversed(pairs)}

    def find(self, key: str) -> Any:
        pair = self._by_key.get(key)
        return None if pair is None else pair.value

    def entry(self, key: str) -> Any:
        if key not in self._by_key:
            self._by_key[key] = self.pairs.add(key=key)
        return self._by_key[key].value


class K8sAttributes(StatelessProcessor):
    """The ``k8s_attributes`` processor. It decodes only resources."""

    needs = Level.RESOURCE

    def __init__(self, signal: Signal, config: K8sAttributesConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._signal = signal
        self._config = config
        self._settings = settings
        self._client: RestClient | None = None
        self._view: PodCache | None = None
        self._verifier: SenderVerifier | None = None

    async def start(self, host: Host) -> None:
        if self._config.passthrough:
            return
        check_environment(self._config)
        self._client = self._config.client(self._settings.clock)
        factory = InformerFactory(self._client)
        self._view = PodCache(self._config, factory, self._settings.clock)
        if self._config.verify_senders is not None:
            self._verifier = SenderVerifier(self._config.verify_senders, self._view, self._settings.clock)
        host.spawn(factory.run(), name="pods")
        host.spawn(self._keep_expiring(self._view), name="deleted pods")
        if self._config.wait_for_metadata:
            await factory.wait_synced(self._config.wait_for_metadata_timeout)
            await self._view.wait_synced()

    async def stop(self) -> None:
        if self._client is not None:
            await self._client.close()

    async def _keep_expiring(self, view: PodCache) -> None:
        """Free deleted pods also while no telemetry arrives."""
        async for attempt in every(_EXPIRY_SECONDS, "expiry of pods", self._settings.clock, self._settings.logger):
            with attempt:
                view.expire()

    async def consume(self, payload: Payload) -> None:
        if self._verifier is not None:
            await self._verifier.wait_for_pod(payload.client.host)
        await super().consume(payload)

    def _items_at_once(self) -> int:
        return ENCODED_ITEMS_AT_ONCE

    def process(self, payload: Payload) -> Payload | None:
        verifier, address = self._verifier, payload.client.host
        if verifier is not None and (sender := verifier.sender(address)) is not None:
            return self._verified(payload, verifier, sender)
        message = payload.editable_resources()
        for holder in with_checkpoints(message.resources):
            attributes = _GrowingMap(holder.resource.attributes)
            self._complete(attributes, self._identifier(attributes, address))
        return payload.replaced(message)

    def _verified(self, payload: Payload, verifier: SenderVerifier, sender: Sender) -> Payload:
        """Return a payload with the identity of its ``sender`` in place of the one that it claims."""
        is_metrics = self._signal is Signal.METRICS
        message = payload.editable_resources()
        for holder in with_checkpoints(message.resources):
            attributes = Map(holder.resource.attributes)
            verifier.replace_identity(attributes, sender)
            self._complete(_GrowingMap(attributes.pairs), (("", sender.address),))
            mark_injected(attributes, sender.pod, suspects_unknown=True)
            if is_metrics:
                verifier.leave_reserved_jobs(attributes, sender)
        if is_metrics and any(b"k8s" in scope for holder in message.resources for scope in holder.scopes):
            message = payload.replaced(message).editable()
            export_point_identities(message)
        return payload.replaced(message)

    def _complete(self, attributes: Map, identifier: Identifier) -> None:
        connection = next((value for name, value in identifier if not name), "")
        if connection and (self._config.passthrough or "k8s.pod.ip" in self._config.extract.wanted):
            add_missing(attributes, "k8s.pod.ip", connection)
        view = self._view
        if view is None:
            return
        pod = view.pod(identifier) if identifier else None
        if pod is not None:
            for key, value in view.attributes(pod).items():
                add_missing(attributes, key, value)
            add_container(attributes, pod, view.wanted)
        mark_injected(attributes, pod, suspects_unknown=bool(view.host_network_agents))
        self._count(identifier, is_found=pod is not None)
        self._relate(attributes, pod, view)

    def _relate(self, attributes: Map, pod: Object | None, view: PodCache) -> None:
        """Add the configured labels and annotations of the pod's namespace, node and owners to ``attributes``."""
        namespace = pod["metadata"].get("namespace", "") if pod else _text(attributes, "k8s.namespace.name")
        if namespace and "service.namespace" in view.wanted:
            add_missing(attributes, "service.namespace", namespace)
        node = pod["spec"].get("nodeName", "") if pod else _text(attributes, "k8s.node.name")
        keys = {"namespace": namespace, "node": node or ""}
        owners = view.owners(pod) if pod else {}
        keys |= {kind: owners.get(f"k8s.{kind}.uid") or _text(attributes, f"k8s.{kind}.uid") for kind in _RELATED}
        for kind, key in keys.items():
            found = view.related(kind, key) if key else None
            if found is None:
                continue
            for name, value in view.rules[kind].read(found).items():
                add_missing(attributes, name, value)
            if kind == "node":
                add_missing(attributes, "k8s.node.uid", found["metadata"]["uid"])

    def _identifier(self, attributes: Map, address: str) -> Identifier:
        """Return the key for looking up a resource's pod, from the first ``pod_association`` rule that fully matches.

        Without rules, it is the first known IP address. ``address`` is that of the client's connection.
        """
        if not self._config.pod_association:
            for name in ("k8s.pod.ip", "ip"):
                if value := _text(attributes, name):
                    return (("", value),)
            host = _text(attributes, "host.name")
            return (("", address),) if address else (("", host),) if is_ip_address(host) else ()
        for association in self._config.pod_association:
            found = tuple(
                (source.name, _text(attributes, source.name)) if source.from_ == "resource_attribute" else ("", address)
                for source in association.sources
            )
            if all(is_ip_address(value) if name == "host.name" else value for name, value in found):
                return found
        return ()

    def _count(self, identifier: Identifier, *, is_found: bool) -> None:
        self._settings.meter.counter(
            "otelcol_k8s_pod_association",
            "Number of pod associations performed",
            status="success" if is_found else "error",
            pod_identifier="+".join(f"resource_attribute/{name}" if name else "connection" for name, _ in identifier),
            **{"otelcol.signal": self._signal},
        ).add()


def _text(attributes: Map, key: str) -> str:
    value: Any = attributes.get(key)
    return value if isinstance(value, str) else ""
