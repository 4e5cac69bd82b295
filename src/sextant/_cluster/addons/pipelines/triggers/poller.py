"""The GitPoller reconciler: turns the changes of a repository's references into push events, without any open port.

A new commit is recorded in the status only after its triggers have succeeded, so it is delivered at least once.
"""

from fnmatch import fnmatchcase

import orjson

from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.fetches import InProgressError
from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._cluster.addons.pipelines.model.runs import RunError, seconds_of
from sextant._cluster.addons.pipelines.triggers.event import Event, TriggerError
from sextant._cluster.addons.pipelines.triggers.kinds import GITPOLLERS
from sextant._cluster.addons.pipelines.triggers.sink import Sink, ready_condition
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.controller.runner import Result
from sextant._shared.kube.client.rest import JSON_PATCH

MAX_REFS = 1000
DEFAULT_INTERVAL, DEFAULT_REFS = "1m", ("refs/heads/main",)
_MAX_INTERVAL_SECONDS = 86400
_NO_COMMIT = "0" * 40


def interval_of(spec: JSONObject) -> float:
    text = spec.get("interval", DEFAULT_INTERVAL)
    try:
        seconds = seconds_of(text)
    except RunError:
        seconds = 0
    if not 0 < seconds <= _MAX_INTERVAL_SECONDS:
        raise TriggerError(f"interval: {text!r} is not a duration from 1s to 24h")
    return seconds


class Poller:
    def __init__(self, cluster: Cluster, sink: Sink) -> None:
        self._cluster = cluster
        self._sink = sink

    async def reconcile(self, key: str) -> Result | None:
        if (cached := self._cluster.caches[GITPOLLERS].store.get(key)) is None:
            self._cluster.fetches.forget(GITPOLLERS.kind, key)
            return None
        poller: JSONObject = {"apiVersion": GITPOLLERS.api_version, "kind": GITPOLLERS.kind, **cached}
        status = dict(poller.get("status", {}))
        try:
            problem = await self._poll(poller, status)
            reason = "TriggerFailed" if problem else "Polled"
        except InProgressError:
            return None
        except (GitError, RunError) as error:
            reason, problem = "PollFailed", str(error)
        status["conditions"] = [ready_condition(poller, reason, problem, self._cluster.now())]
        if status != poller.get("status"):
            # without a resource version: an edit meanwhile must not make the poller forget what it has delivered
            metadata = poller["metadata"]
            patch = [{"op": "test", "path": "/metadata/uid", "value": metadata["uid"]}]
            patch.append({"op": "add", "path": "/status", "value": status})
            written = await self._cluster.client.patch(
                GITPOLLERS,
                metadata["name"],
                patch,
                metadata["namespace"],
                content_type=JSON_PATCH,
                subresource="status",
            )
            await self._cluster.caches[GITPOLLERS].wait_for(written["metadata"]["resourceVersion"])
        return Result(interval_of(poller["spec"]))

    async def _poll(self, poller: JSONObject, status: JSONObject) -> str:
        """Deliver each reference that has moved, and update ``status``. Return why a trigger failed, or ""."""
        url, patterns = poller["spec"]["url"], poller["spec"].get("refs") or list(DEFAULT_REFS)
        listed = await self._references(poller, url)
        found = {ref: commit for ref, commit in listed.items() if any(fnmatchcase(ref, one) for one in patterns)}
        if len(found) > MAX_REFS:
            raise GitError(f"{len(found)} references match, and a poller follows at most {MAX_REFS}")
        before, watched, failures = status.get("refs", {}), status.get("watched", {}), list[str]()
        for ref, commit in list(found.items()):
            is_followed = watched.get("url") == url and any(fnmatchcase(ref, one) for one in watched["refs"])
            if is_followed and commit != before.get(ref):  # as with a webhook, what is there at first starts nothing
                body = {"ref": ref, "before": before.get(ref, _NO_COMMIT), "after": commit}
                body |= {"head_commit": {"id": commit}, "repository": {"clone_url": url}}
                outcome = await self._sink.deliver(poller, Event(orjson.dumps(body), body))
                failures += outcome.failed
                if outcome.failed and not outcome.created:
                    found[ref] = before.get(ref, _NO_COMMIT)
        status |= {"refs": found, "watched": {"url": url, "refs": patterns}}
        return "; ".join(dict.fromkeys(failures))[:1000]

    async def _references(self, poller: JSONObject, url: str) -> dict[str, str]:
        """Return a listing of the repository that no earlier poll has used."""

        async def fetch() -> dict[str, str]:
            return await (await self._cluster.remote_of(poller, url)).references()

        fetches, is_waiting = self._cluster.fetches, False
        try:
            return await fetches.result(poller, parse_url(url).netloc, url, fetch)
        except InProgressError:
            is_waiting = True
            raise
        finally:
            if not is_waiting:
                fetches.forget(GITPOLLERS.kind, key_of(poller))
