"""The credentials with which admission webhooks are called: the users of a ``kubeConfigFile``, named after hosts.

Upstream counterpart: ``defaultAuthenticationInfoResolver`` of k8s.io/apiserver/pkg/util/webhook.
"""

from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.encodings import read_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import join_host_port
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, read_section


class User(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """A kubeconfig's user. Other fields, such as ``exec``, are refused."""

    token: str = ""
    token_file: str = msgspec.field(default="", name="tokenFile")
    username: str = ""
    password: str = ""
    client_certificate: str = ""
    client_key: str = ""
    client_certificate_data: bytes = b""
    client_key_data: bytes = b""

    def headers(self) -> list[tuple[str, str]]:
        if token := read_text(Path(self.token_file)).strip() if self.token_file else self.token:
            return [("authorization", f"Bearer {token}")]
        return [("authorization", basic_header(self.username, self.password))] if self.username else []

    def tls(self) -> ClientTLS:
        if not (self.client_certificate_data or self.client_key_data):
            return ClientTLS(cert_file=self.client_certificate or None, key_file=self.client_key or None)
        return ClientTLS(
            cert_data=self.client_certificate_data or Path(self.client_certificate).read_bytes(),
            key_data=self.client_key_data or Path(self.client_key).read_bytes(),
        )


NO_USER = User()


class _Settings(ConfigFile):
    kube_config_file: str = ""


class _Context(msgspec.Struct, frozen=True):
    user: str = ""


class _Named(msgspec.Struct):
    name: str
    user: User = NO_USER
    context: _Context = _Context()


class _Kubeconfig(msgspec.Struct, rename="kebab"):
    users: list[_Named] | None = None
    contexts: list[_Named] | None = None
    current_context: str | None = None


@dataclass(frozen=True, slots=True)
class WebhookCredentials:
    users: dict[str, User] = field(default_factory=dict, repr=False)
    current_user: str = ""

    def user_for(self, client_config: JSONObject) -> User:
        """Return the user that is named most closely after a webhook's host and port."""
        if not self.users:
            return NO_USER
        if service := client_config.get("service"):
            host, port = f"{service['name']}.{service['namespace']}.svc", service.get("port") or 443
        else:
            url = urlsplit(str(client_config.get("url", "")))
            host, port = url.hostname or "", url.port or 443
        names = _patterns(join_host_port(host, port)) + (_patterns(host) if port == 443 else [])
        return next((self.users[name] for name in (*names, "*", self.current_user) if name in self.users), NO_USER)


def read_credentials(plugin: str, settings: JSONObject) -> WebhookCredentials:
    """Read the kubeconfig that a WebhookAdmissionConfiguration names.

    Raises:
        ConfigError: the settings, the kubeconfig or a file that it names cannot be used.

    """
    name = read_section(settings, _Settings, f"admission plugin {plugin}").kube_config_file
    if not name:
        return WebhookCredentials()
    file = Path(name)
    if not file.is_absolute():
        raise ConfigError(f'admission plugin {plugin}: kubeConfigFile "{name}" must be an absolute file path')
    config = read_section(read_mapping(file), _Kubeconfig, name)
    current = (entry.context.user for entry in config.contexts or () if entry.name == config.current_context)
    return WebhookCredentials({entry.name: _usable(entry, file) for entry in config.users or ()}, next(current, ""))


def _usable(entry: _Named, file: Path) -> User:
    """Return the user with absolute paths, having checked that its files load."""
    paths = {key: getattr(entry.user, key) for key in ("token_file", "client_certificate", "client_key")}
    user = msgspec.structs.replace(entry.user, **{key: str(file.parent / path) for key, path in paths.items() if path})
    try:
        user.headers()
        if user.tls() != ClientTLS():
            user.tls().context()
    except (OSError, ValueError) as error:
        raise ConfigError(f'{file}: user "{entry.name}": {error}') from error
    return user


def _patterns(target: str) -> list[str]:
    labels = target.split(".")
    return [target, *(".".join(["*", *labels[start:]]) for start in range(1, len(labels)))]
