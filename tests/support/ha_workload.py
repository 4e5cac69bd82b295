"""Clients that keep a cluster busy during faults and record what they saw, and the invariants over those records."""

import asyncio
import contextlib
import itertools
import random
from collections import Counter, defaultdict
from typing import NamedTuple

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.rest import Selection
from sextant._shared.wire.http.messages import TransportError
from tests.support.clusters import IMAGE

CLOCK = SystemClock()
NAMESPACE = "faults"
QUOTA, POOL = 5, 4
FAILURES = (StatusError, TransportError, TimeoutError)
HANDOVER_SECONDS = 10
"""How long after a change of leader a surplus pod is excused."""


class Event(NamedTuple):
    at: float
    type: str
    object: dict

    @property
    def identity(self):
        return meta.name(self.object), int(meta.resource_version(self.object))


class History:
    """Every event of one resource, from a watch that resumes after each failure and never lists again."""

    def __init__(self, client, resource, namespace=NAMESPACE, fields=""):
        self._client, self._resource, self._namespace, self._fields = client, resource, namespace, fields
        self.events = []
        self.watches = 0

    async def start(self, group):
        listed = await self.list()
        self.events = [Event(CLOCK.monotonic(), "ADDED", item) for item in listed["items"]]
        self.events.sort(key=lambda event: event.identity[1])
        return group.create_task(self._follow(listed["metadata"]["resourceVersion"]))

    async def list(self):
        return await self._client.list(self._resource, self._namespace, selection=Selection(fields=self._fields))

    async def _follow(self, version):
        while True:
            with contextlib.suppress(*FAILURES):
                selection = Selection(fields=self._fields, resource_version=version)
                async with await self._client.watch(self._resource, self._namespace, selection=selection) as watch:
                    self.watches += 1
                    async for kind, obj in watch:
                        assert kind != "ERROR", f"the watch of {self._resource} cannot resume at {version}: {obj}"
                        version = meta.resource_version(obj)
                        if kind != "BOOKMARK":
                            self.events.append(Event(CLOCK.monotonic(), kind, obj))
            await CLOCK.sleep(0.2)

    def replay(self):
        """Yield each event with the objects, by name, that exist after it. Fails if one is out of order or missing."""
        state, last = {}, 0
        for event in self.events:
            name, version = event.identity
            assert version > last, f"{self._resource}: {event.identity} comes after {last}"
            assert (name in state) == (event.type != "ADDED"), f"{self._resource}: a gap before {event}"
            last = version
            state[name] = event.object
            if event.type == "DELETED":
                del state[name]
            yield event, state

    def state(self):
        found = {}
        for _, found in self.replay():  # noqa: B007 - the last one is wanted
            pass
        return found

    async def is_current(self):
        listed = {meta.name(item): meta.resource_version(item) for item in (await self.list())["items"]}
        return listed == {name: meta.resource_version(obj) for name, obj in self.state().items()}


class Workload:
    """Writes, watches, Jobs, NodePort Services and Secrets under a quota, through each of ``clients`` at once."""

    def __init__(self, clients, seed):
        self.clients, self._seed = clients, seed
        self.configmaps = [History(client, resources.CONFIGMAPS) for client in clients]
        self.services = History(clients[0], resources.SERVICES)
        self.secrets = History(clients[1], resources.SECRETS)
        self.pods = History(clients[2], resources.PODS)
        self.jobs = History(clients[0], resources.JOBS)
        self.lease = History(clients[1], resources.LEASES, "kube-system", "metadata.name=kube-controller-manager")
        self.histories = [*self.configmaps, self.services, self.secrets, self.pods, self.jobs, self.lease]
        self.acknowledged = defaultdict(set)
        self.written_at = [[CLOCK.monotonic()] for _ in clients]
        self.refusals = Counter()
        self.writers, self.watchers = [], []

    async def start(self, group):
        first = self.clients[0]
        await first.create(resources.NAMESPACES, {"metadata": {"name": NAMESPACE}})
        quota = {"metadata": {"name": "secrets"}, "spec": {"hard": {"secrets": str(QUOTA)}}}
        await first.create(resources.RESOURCEQUOTAS, quota, NAMESPACE)
        for client in self.clients:
            await client.list(resources.RESOURCEQUOTAS, NAMESPACE)  # a quota binds once a server's cache has it
        self.watchers = [await history.start(group) for history in self.histories]
        work = [self._run_jobs()]
        for number, client in enumerate(self.clients):
            rng = random.Random(f"{self._seed}/{number}")
            work += [self._write(number), self._contend(client, resources.SECRETS, dict, rng)]
            work.append(self._contend(client, resources.SERVICES, lambda rng=rng: _service(rng), rng))
        self.writers = [group.create_task(coroutine) for coroutine in work]

    def _acknowledge(self, resource, obj):
        self.acknowledged[resource].add((meta.name(obj), int(meta.resource_version(obj))))

    async def _write(self, number):
        client = self.clients[number]
        self.written_at[number] = [CLOCK.monotonic()]
        for serial in itertools.count():
            name = f"writer-{number}-{serial // 10}"
            obj = {"metadata": {"name": name, "namespace": NAMESPACE}, "data": {"serial": str(serial)}}
            with contextlib.suppress(*FAILURES):
                written = await client.apply(resources.CONFIGMAPS, obj, field_manager="writer")
                self._acknowledge(resources.CONFIGMAPS, written)
                self.written_at[number].append(CLOCK.monotonic())
            await CLOCK.sleep(0.25)

    async def _contend(self, client, resource, content, rng):
        """Create and delete objects of which few can exist. All clients create at the same instants."""
        while True:
            await CLOCK.sleep(1 - CLOCK.monotonic() % 1)
            try:
                created = await client.create(resource, {"metadata": {"generateName": "o-"}, **content()}, NAMESPACE)
                self._acknowledge(resource, created)
            except FAILURES as error:
                if getattr(error, "code", 0) in (403, 422):
                    self.refusals[resource] += 1
                    with contextlib.suppress(*FAILURES):
                        if (present := (await client.list(resource, NAMESPACE))["items"]) and rng.random() < 0.6:
                            await client.delete(resource, meta.name(rng.choice(present)), NAMESPACE)

    async def _run_jobs(self):
        container = {"name": "main", "image": IMAGE, "command": ["true"]}
        template = {"spec": {"containers": [container], "restartPolicy": "Never"}}
        for serial, client in enumerate(itertools.cycle(self.clients)):
            job = {"metadata": {"name": f"job-{serial}"}, "spec": {"template": template, "ttlSecondsAfterFinished": 20}}
            with contextlib.suppress(*FAILURES):
                self._acknowledge(resources.JOBS, await client.create(resources.JOBS, job, NAMESPACE))
            await CLOCK.sleep(5)

    def leader(self):
        """Return the machine of the controllers' leader, or ""."""
        return _holder(self.lease.events[-1]).partition("_")[0]

    def has_written_since(self, moment):
        return all(times[-1] > moment for times in self.written_at)

    def longest_pause(self, since):
        """Return the longest time that a client has waited for an acknowledged write since then."""
        now = CLOCK.monotonic()
        pauses = (pair for times in self.written_at for pair in itertools.pairwise([*times, now]))
        return max(end - start for start, end in pauses if end >= since)

    def unfinished_jobs(self):
        done = {event.identity[0] for event in self.jobs.events if event.object["status"].get("succeeded")}
        return {name for name, _ in self.acknowledged[resources.JOBS]} - done

    async def stop_writing(self):
        for task in self.writers:
            task.cancel()
        await asyncio.wait(self.writers)

    def check_safety(self):
        """Check what must hold at every moment. Return the number of surplus pods at changes of leader."""
        for history in self.configmaps:
            history.state()
        for streams in zip(*(history.events for history in self.configmaps), strict=False):
            assert len({event.identity for event in streams}) == 1, f"the watches differ: {streams}"
        for event, state in self.secrets.replay():
            assert len(state) <= QUOTA, f"the quota is exceeded by {event}"
        for event, state in self.services.replay():
            specs = [service["spec"] for service in state.values()]
            granted = [value for spec in specs for value in (spec["clusterIP"], spec["ports"][0]["nodePort"])]
            assert len(set(granted)) == len(granted), f"granted twice by {event}"
        handovers = [new.at for old, new in itertools.pairwise(self.lease.events) if _holder(old) != _holder(new)]
        surplus = list(self._surplus_pods())
        for event in surplus:
            assert any(abs(event.at - at) < HANDOVER_SECONDS for at in handovers), f"a surplus pod: {event}"
        return len(surplus)

    def _surplus_pods(self):
        """Yield the creation of each pod whose Job has one already that has not failed."""
        standing = defaultdict(set)
        for event, _ in self.pods.replay():
            pod = event.object
            pods = standing[meta.labels(pod)["job-name"]]
            if event.type == "ADDED" and pods:
                yield event
            is_lost = pod["status"]["phase"] == "Failed" or (
                pod["status"]["phase"] != "Succeeded" and pod["metadata"].get("deletionTimestamp")
            )
            (pods.discard if is_lost else pods.add)(meta.name(pod))

    def check_nothing_is_lost(self):
        """Check, once all histories are current, that they hold every acknowledged write."""
        kinds = {resources.SERVICES: self.services, resources.SECRETS: self.secrets, resources.JOBS: self.jobs}
        for resource, history in [*kinds.items(), *((resources.CONFIGMAPS, each) for each in self.configmaps)]:
            assert self.acknowledged[resource], f"no write of {resource} succeeded"
            assert self.acknowledged[resource] - {event.identity for event in history.events} == set(), resource
        assert self.refusals[resources.SECRETS], "the quota was never reached"
        assert self.refusals[resources.SERVICES], "no address was asked for twice"


def _service(rng):
    """Return a Service that asks for one of a few cluster IPs, or of a few node ports."""
    port, spec = {"port": 80}, {"type": "NodePort"}
    if rng.random() < 0.5:
        spec["clusterIP"] = f"10.96.0.{100 + rng.randrange(POOL)}"
    else:
        port["nodePort"] = 30000 + rng.randrange(POOL)
    return {"spec": {**spec, "ports": [port]}}


def _holder(event):
    return event.object["spec"].get("holderIdentity") or ""
