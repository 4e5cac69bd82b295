"""Reports a run's outcome as a commit status, through the REST API of GitHub, GitLab or Gitea."""

import os
import re
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

import orjson

from sextant._cluster.addons.pipelines.git import parse_url
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for

_STATES = {
    "Running": ("pending", "running", "is running"),
    "Succeeded": ("success", "success", "succeeded"),
    "Completed": ("success", "success", "succeeded, with skipped tasks"),
    "Failed": ("failure", "failed", "failed"),
    "None": ("error", "canceled", "did not finish"),
}
"""For Running and each ``$(tasks.status)`` of Tekton: the state on GitHub and Gitea, on GitLab, and in words."""
_MAX_DESCRIPTION = 140  # GitHub's limit, the lowest
_TIMEOUT_SECONDS = 30.0


class CommitStatusError(SextantError):
    """A commit status is invalid, or the Git host has not accepted it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CommitStatus:
    """The status of ``commit`` in the repository ``url``. ``api`` is the API's root, if that is not the usual one.

    A run that was stopped between two tasks is ``Completed`` too. So that counts as success only if ``required``, the
    status of a task that must have run, is ``Succeeded``. A task with ``onError: continue`` makes the state ``Failed``
    too. That counts as success if ``tolerated``, the statuses of such tasks, has a failure, and ``required`` succeeded.
    """

    forge: str
    url: str
    commit: str
    state: str
    context: str = "sextant"
    run: str = "the run"
    target_url: str = ""
    api: str = ""
    required: str = "Succeeded"
    tolerated: str = ""

    async def report(self, token: str) -> None:
        """Set the status. A redirect is not followed, since it would take the token elsewhere."""
        if not re.fullmatch(r"[!-~]+", token):
            raise CommitStatusError("the token is empty, or has other than printable ASCII characters")
        body, endpoint = orjson.dumps(self._fields()), self._endpoint()
        headers = {
            "github": [("authorization", f"Bearer {token}"), ("accept", "application/vnd.github+json")],
            "gitlab": [("private-token", token)],
            "gitea": [("authorization", f"token {token}")],
        }[self.forge] + [("content-type", "application/json"), ("user-agent", "sextant")]
        origin = Origin.parse(endpoint)
        client = HttpClient(str(origin), proxy=proxy_for(origin, os.environ))
        try:
            path = origin.prefix
            reply = await client.request("POST", path, headers=headers, body=body, timeout_seconds=_TIMEOUT_SECONDS)
        except (TransportError, TimeoutError) as problem:
            raise CommitStatusError(f"POST {endpoint}: {one_sentence(problem)}") from problem
        finally:
            await client.close()
        is_unchanged = self.state == "Running" and b"via :run from :running" in reply.body  # GitLab answers 400
        if reply.status not in (200, 201) and not is_unchanged:
            reason = reply.headers.get("location") or reply.body.decode(errors="replace")
            raise CommitStatusError(f"POST {endpoint} answered {reply.status}: {reason!r:.300}")

    def _fields(self) -> dict[str, str]:
        if self.state not in _STATES:
            raise CommitStatusError(f"{self.state!r:.80} is not a state (valid values: {', '.join(_STATES)})")
        is_unfinished = self.state == "Completed" and self.required != "Succeeded"
        state, gitlab_state, words = _STATES["None" if is_unfinished else self.state]
        if self.state == "Failed" and self.required == "Succeeded" and "Failed" in self.tolerated.split():
            state, gitlab_state, words = "success", "success", "succeeded, with failed tasks that only report"
        fields = {"state": gitlab_state if self.forge == "gitlab" else state, "context": self.context}
        fields["description"] = f"{self.run[: _MAX_DESCRIPTION - len(words) - 1]} {words}"
        return fields | ({"target_url": self.target_url} if self.target_url else {})

    def _endpoint(self) -> str:
        if not re.fullmatch(r"[0-9a-f]{40}|[0-9a-f]{64}", self.commit):
            raise CommitStatusError(f"{self.commit!r:.80} is not the full id of a commit")
        repository = parse_url(self.url)
        segments = unquote(repository.path).strip("/").removesuffix(".git").split("/")
        if len(segments) < 2:
            raise CommitStatusError(f"{self.url} does not end with OWNER/REPOSITORY")
        server, host = f"{repository.scheme}://{repository.netloc}", repository.hostname or ""
        if self.forge == "gitlab":  # groups nest, so only ``api`` can tell that GitLab is served below a path
            below = urlsplit(self.api).path.rstrip("/").removesuffix("/api/v4").strip("/")
            project = "/".join(segments).removeprefix(f"{below}/")
            api, resource = f"{server}/api/v4", f"projects/{quote(project, safe='')}"
        else:
            resource = f"repos/{quote('/'.join(segments[-2:]))}"
            if self.forge == "gitea":
                api = "/".join([server, *map(quote, segments[:-2]), "api/v1"])
            else:
                is_hosted = host == "github.com" or host.endswith(".ghe.com")
                api = f"https://api.{host}" if is_hosted else f"{server}/api/v3"
        if parse_url(endpoint := f"{(self.api or api).rstrip('/')}/{resource}/statuses/{self.commit}").scheme == "git":
            raise CommitStatusError(f"{self.url} does not tell where the API is: give the API's URL")
        return endpoint
