"""The HTTP client settings of a monitor's endpoint. Credentials come only from the monitor's own namespace."""

from base64 import b64decode

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.prometheus.monitors.specs import (
    ClientConfig,
    Endpoint,
    KeySelector,
    OAuth2,
    RejectedError,
    SecretOrConfigMap,
)


class ForbiddenError(RejectedError):
    """The server may not read a Secret or ConfigMap that a monitor names."""


class AssetStore:
    """Reads the keys of Secrets and ConfigMaps in one namespace, and fetches each object once."""

    def __init__(self, client: RestClient, namespace: str) -> None:
        self._client = client
        self._namespace = namespace
        self._objects: dict[tuple[ResourceType, str], JSONObject | None] = {}
        self.was_used = False

    async def secret(self, selector: KeySelector | None) -> str | None:
        """Return the value of a Secret's key, or None without a ``selector``.

        Raises:
            RejectedError: the key does not exist or is not text.

        """
        if selector is None:
            return None
        try:
            return b64decode(await self._value(SECRETS, selector)).decode()
        except UnicodeDecodeError:
            raise RejectedError(f"key {selector.key!r} of Secret {selector.name!r} is not UTF-8 text") from None

    async def secret_or_config_map(self, source: SecretOrConfigMap) -> str | None:
        if source.secret and source.config_map:
            raise RejectedError("cannot specify both Secret and ConfigMap")
        return await (self._value(CONFIGMAPS, source.config_map) if source.config_map else self.secret(source.secret))

    async def _value(self, resource: ResourceType, selector: KeySelector) -> str:
        name = selector.name
        if name in ("", ".", "..") or "/" in name or "%" in name:
            raise RejectedError(f"{name!r} is not the name of a {resource.kind} in the monitor's namespace")
        if (resource, name) not in self._objects:
            self.was_used = True
            try:
                self._objects[resource, name] = await find(self._client, resource, name, self._namespace)
            except StatusError as error:
                if error.code != 403:
                    raise
                raise ForbiddenError(f"{error}; grant it with a Role and a RoleBinding") from error
        if (found := self._objects[resource, name]) is None:
            raise RejectedError(f"{resource.kind} {name!r} not found in namespace {self._namespace!r}")
        if (value := (found.get("data") or {}).get(selector.key)) is None:
            raise RejectedError(f"key {selector.key!r} not found in {resource.kind} {name!r}")
        return str(value)


async def http_config(endpoint: Endpoint, assets: AssetStore) -> JSONObject:
    """Return the ``http_config`` fields of an endpoint's scrape job. Unset fields are None.

    Raises:
        RejectedError: the endpoint names a file or a proxy, or a credential that does not exist.

    """
    _refuse_files(bearerTokenFile=endpoint.bearer_token_file)
    config: JSONObject = {
        "follow_redirects": endpoint.follow_redirects,
        "enable_http2": endpoint.enable_http2,
        "tls_config": await _tls_config(endpoint, assets),
    }
    if endpoint.bearer_token_secret and endpoint.bearer_token_secret.name:
        config["bearer_token"] = await assets.secret(endpoint.bearer_token_secret)
    if basic := endpoint.basic_auth:
        config["basic_auth"] = {
            "username": await assets.secret(basic.username),
            "password": await assets.secret(basic.password),
        }
    if given := endpoint.authorization:
        config["authorization"] = {"type": given.type, "credentials": await assets.secret(given.credentials)}
    if endpoint.oauth2:
        config["oauth2"] = await _oauth2(endpoint.oauth2, assets)
    return config


async def _oauth2(oauth2: OAuth2, assets: AssetStore) -> JSONObject:
    return {
        "tls_config": await _tls_config(oauth2, assets),
        "client_id": await assets.secret_or_config_map(oauth2.client_id),
        "client_secret": await assets.secret(oauth2.client_secret),
        "token_url": oauth2.token_url,
        "scopes": oauth2.scopes,
        "endpoint_params": oauth2.endpoint_params,
    }


async def _tls_config(client: ClientConfig, assets: AssetStore) -> JSONObject | None:
    if client.proxy_url or client.proxy_from_environment:
        raise RejectedError("proxyUrl and proxyFromEnvironment are not allowed: a proxy would bypass the egress policy")
    if (tls := client.tls_config) is None:
        return None
    _refuse_files(caFile=tls.ca_file, certFile=tls.cert_file, keyFile=tls.key_file)
    return {
        "ca": await assets.secret_or_config_map(tls.ca),
        "cert": await assets.secret_or_config_map(tls.cert),
        "key": await assets.secret(tls.key_secret),
        "server_name": tls.server_name,
        "insecure_skip_verify": tls.insecure_skip_verify,
        "min_version": tls.min_version,
        "max_version": tls.max_version,
    }


def _refuse_files(**paths: str) -> None:
    for name, path in paths.items():
        if path:
            raise RejectedError(f"{name} is not allowed: a monitor cannot read the host's files; use a Secret")
