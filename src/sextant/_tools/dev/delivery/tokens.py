"""The tokens with which a pipeline reads a private repository and sets commit statuses."""

from dataclasses import dataclass, field
from urllib.parse import urlsplit

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS, SERVICEACCOUNTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.proxies import is_loopback
from sextant._tools.dev.delivery.manifests import Flow, manifest
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.review import mappings_in

_MANAGER = "sextant-pipeline-init"


@dataclass(frozen=True, slots=True)
class Tokens:
    """An empty token leaves what the cluster has. ``git`` is ``TOKEN`` or ``USER:PASSWORD``."""

    git: str = field(default="", repr=False)
    status: str = field(default="", repr=False)

    def check(self, flow: Flow, documents: list[JSONObject]) -> None:
        """Raise if a token would be unused, or cross a network in plain text."""
        url = urlsplit(flow.repository.url)
        is_private = url.scheme == "https" or (url.scheme == "http" and is_loopback(url.hostname or ""))
        if self.git and not is_private:
            raise DevError(f"--git-token-file needs an https:// repository, not {flow.repository.url}")
        if self.status and not _reports_status(flow, documents):
            raise DevError(
                "--status-token-file: the pipeline sets no status: add --commit-status, --force and --reuse-flags"
            )

    async def install(self, client: RestClient, flow: Flow, documents: list[JSONObject], say: Progress) -> None:
        """Store the tokens, and warn if the pipeline sets statuses and has none for that."""
        if self.git:
            await self._install_git_login(client, flow)
        if self.status:
            secret = manifest(SECRETS, flow.status_secret, flow.namespace, stringData={"token": self.status})
            await client.apply(SECRETS, secret, field_manager=_MANAGER, force=True)
        elif _reports_status(flow, documents):
            stored = await find(client, SECRETS, flow.status_secret, flow.namespace) or {}
            if not (stored.get("data") or {}).get("token"):
                say(
                    f"warning: there is no token in the Secret {flow.namespace}/{flow.status_secret}, so runs will "
                    "fail until it has one: run init again with --status-token-file FILE"
                )

    async def _install_git_login(self, client: RestClient, flow: Flow) -> None:
        user, separator, password = self.git.partition(":")
        login = {"username": user, "password": password} if separator else {"username": "git", "password": self.git}
        name = f"{flow.name}-git"
        url = urlsplit(flow.repository.url)
        secret = manifest(SECRETS, name, flow.namespace, type="kubernetes.io/basic-auth", stringData=login)
        secret["metadata"]["annotations"] = {"tekton.dev/git-0": f"{url.scheme}://{url.netloc}"}
        await client.apply(SECRETS, secret, field_manager=_MANAGER, force=True)
        account = manifest(SERVICEACCOUNTS, f"{flow.name}-trigger", flow.namespace, secrets=[{"name": name}])
        await client.apply(SERVICEACCOUNTS, account, field_manager=_MANAGER)


def _reports_status(flow: Flow, documents: list[JSONObject]) -> bool:
    return {"name": "secret", "value": flow.status_secret} in mappings_in(documents)
