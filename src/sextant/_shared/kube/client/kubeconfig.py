"""Kubeconfig files: reading a path list, choosing a context, writing and merging.

``$KUBECONFIG`` may list several files: the first to define a name wins, and the first ``current-context`` counts.
Relative file names inside a kubeconfig are relative to that file. An exec plug-in is refused unless the caller passes
``allow_exec``, so a kubeconfig from an untrusted place runs nothing.
Upstream counterpart: client-go ``tools/clientcmd``.
"""

import base64
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.encodings import decode_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.folders import kube_home
from sextant._shared.kube.client.oidc_user import OIDCUser
from sextant._shared.wire.http.basic_auth import basic_header

if TYPE_CHECKING:
    import msgspec

    from sextant._shared.foundation import clock
    from sextant._shared.foundation.files import atomic
    from sextant._shared.kube.client import exec_plugin as plugins
    from sextant._shared.wire import jws
else:
    clock = DeferredModule("sextant._shared.foundation.clock")
    jws = DeferredModule("sextant._shared.wire.jws")
    msgspec = DeferredModule("msgspec")
    plugins = DeferredModule("sextant._shared.kube.client.exec_plugin")
    atomic = DeferredModule("sextant._shared.foundation.files.atomic")

SERVICE_ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_SECTIONS = {"clusters": "cluster", "users": "user", "contexts": "context"}
FILE_KEYS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")


class KubeconfigError(SextantError):
    """A kubeconfig refers to something that is missing or unusable."""


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """Everything needed to reach one API server as one user."""

    server: str
    namespace: str = "default"
    ca_data: bytes | None = None
    insecure: bool = False
    server_name: str = ""
    cert_data: bytes | None = None
    key_data: bytes | None = None
    token: str = ""
    token_file: Path | None = None
    username: str = ""
    password: str = ""
    impersonate: str = ""
    impersonate_groups: tuple[str, ...] = ()
    impersonate_uid: str = ""
    impersonate_extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    proxy_url: str = ""
    source: tuple[Path, str, str] | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The kubeconfig file, cluster name and user name this came from, for reloading renewed certificates."""
    exec_plugin: "plugins.ExecConfig | None" = field(default=None, hash=False, repr=False, kw_only=True)  # noqa: UP037 - unquoted, it loads the module
    """The program that gives the credential if no other is set. It must not come from an untrusted place."""
    oidc_user: OIDCUser | None = field(default=None, repr=False, kw_only=True)
    """Where the ID token is kept and renewed, if no other token is set. It must not come from an untrusted place."""

    def current_token(self) -> str:
        """Return the bearer token. A token file is reread on each call, because it is rotated in place.

        If a token file is configured, ``token`` is used only while the file is unreadable.
        """
        if self.token_file is None:
            return self.token
        try:
            content = self.token_file.read_bytes()
        except OSError:
            if not self.token:
                raise
            return self.token
        return decode_text(content, self.token_file).strip()

    def headers(self) -> tuple[tuple[str, str], ...]:
        """Return the identity headers other than the bearer token."""
        found: list[tuple[str, str]] = []
        if self.username:
            found.append(("authorization", basic_header(self.username, self.password)))
        if self.impersonate:
            found.append(("impersonate-user", self.impersonate))
            found += [("impersonate-group", group) for group in self.impersonate_groups]
            found += [("impersonate-uid", self.impersonate_uid)] if self.impersonate_uid else []
            found += [
                (f"impersonate-extra-{quote(key, safe='').lower()}", value)
                for key, values in self.impersonate_extra
                for value in values
            ]
        return tuple(found)


class _EncodingError(KubeconfigError):
    """A field of ``entry``, which is a cluster or a user, is not base64."""

    def __init__(self, entry: JSONObject, message: str) -> None:
        super().__init__(message)
        self.entry = entry


@dataclass(slots=True)
class Kubeconfig:
    """A merged configuration: named clusters, users and contexts."""

    clusters: dict[str, JSONObject] = field(default_factory=dict)
    users: dict[str, JSONObject] = field(default_factory=dict)
    contexts: dict[str, JSONObject] = field(default_factory=dict)
    current_context: str = ""
    preferences: JSONObject = field(default_factory=dict)
    extensions: list[JSONObject] = field(default_factory=list)
    file: Path | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The path of the kubeconfig file, if it was loaded from a single file."""
    cluster_files: dict[str, Path] = field(default_factory=dict, compare=False, repr=False, kw_only=True)
    """The file that defines each cluster."""
    user_files: dict[str, Path] = field(default_factory=dict, compare=False, repr=False, kw_only=True)
    """The file that defines each user."""

    @classmethod
    def from_document(cls, document: Mapping[str, Any], base: Path | None = None) -> Kubeconfig:
        """Parse one kubeconfig document. Relative paths in it are resolved against the directory ``base``."""
        config = cls(
            current_context=document.get("current-context") or "",
            preferences=dict(document.get("preferences") or {}),
            extensions=list(document.get("extensions") or ()),
        )
        for section, entry in _SECTIONS.items():
            target: dict[str, JSONObject] = getattr(config, section)
            for item in document.get(section) or ():
                target.setdefault(item.get("name") or "", _with_absolute_paths(item.get(entry) or {}, base))
        return config

    def merge(self, other: Kubeconfig) -> None:
        """Merge in the entries of ``other`` that are not defined here."""
        self.cluster_files |= {name: file for name, file in other.cluster_files.items() if name not in self.clusters}
        self.user_files |= {name: file for name, file in other.user_files.items() if name not in self.users}
        for section in _SECTIONS:
            mine: dict[str, JSONObject] = getattr(self, section)
            for name, value in getattr(other, section).items():
                mine.setdefault(name, value)
        self.current_context = self.current_context or other.current_context
        self.preferences = {**other.preferences, **self.preferences}
        known = {extension.get("name") for extension in self.extensions}
        self.extensions += [extension for extension in other.extensions if extension.get("name") not in known]

    def document(self) -> JSONObject:
        """Serialize to a kubeconfig document, as it is written to a file."""
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "preferences": self.preferences,
            **{
                section: [{"name": name, entry: value} for name, value in getattr(self, section).items()]
                for section, entry in _SECTIONS.items()
            },
            "current-context": self.current_context,
            **({"extensions": self.extensions} if self.extensions else {}),
        }

    def client_config(
        self, context: str = "", *, cluster: str = "", user: str = "", allow_exec: bool = False
    ) -> ClientConfig:
        """Resolve a kubeconfig context, by default the current one, to a client configuration.

        ``cluster`` and ``user`` override the names in the context. ``allow_exec`` lets the kubeconfig name a program to
        run, or an OIDC issuer to call: pass it only for a file that the process's user has chosen.

        Raises:
            KubeconfigError: the context, cluster or user is missing or unusable.

        """
        chosen = context or self.current_context
        entry = _named(self.contexts, "context", chosen) if chosen else {}
        cluster_name = cluster or entry.get("cluster", "")
        if not cluster_name:
            raise KubeconfigError("no configuration has been provided: no current context and no cluster is set")
        found = _named(self.clusters, "cluster", cluster_name)
        user_name = user or entry.get("user", "")
        identity = _named(self.users, "user", user_name) if user_name else {}
        file = self.user_files.get(user_name) if allow_exec else None
        oidc_user = OIDCUser.of(file, user_name, identity.get("auth-provider")) if file else None
        try:
            resolved = _resolve(found, identity, entry.get("namespace") or "default", oidc_user)
        except _EncodingError as error:
            source = self.cluster_files.get(cluster_name) if error.entry is found else self.user_files.get(user_name)
            place = f'error loading config file "{source}": ' if source else ""
            raise KubeconfigError(f"{place}{error}") from error
        if identity.get("exec") is not None:
            resolved = replace(resolved, exec_plugin=_exec_plugin(found, identity, is_allowed=allow_exec))
        return replace(resolved, source=(self.file, cluster_name, user_name)) if self.file else resolved


def single_user(server: str, user: str, ca: bytes, certificate: bytes, key: bytes, name: str = "sextant") -> Kubeconfig:
    """Return a self-contained kubeconfig with one cluster and one client-certificate user."""

    def text(data: bytes) -> str:
        return base64.b64encode(data).decode()

    return Kubeconfig(
        clusters={name: {"server": server, "certificate-authority-data": text(ca)}},
        users={user: {"client-certificate-data": text(certificate), "client-key-data": text(key)}},
        contexts={name: {"cluster": name, "user": user}},
        current_context=name,
    )


def default_paths(environ: Mapping[str, str] | None = None) -> list[Path]:
    """Return the files that are read when none is named: ``$KUBECONFIG``, else ``~/.kube/config``."""
    listed = (os.environ if environ is None else environ).get("KUBECONFIG", "")
    paths = [Path(part).expanduser() for part in listed.split(os.pathsep) if part]
    return paths or [kube_home() / ".kube" / "config"]


def load(paths: Iterable[Path] | None = None) -> Kubeconfig:
    """Read and merge files from left to right; missing ones are skipped, as kubectl does."""
    merged = Kubeconfig()
    existing = [path for path in (default_paths() if paths is None else paths) if presence.is_file(path)]
    for path in existing:
        merged.merge(load_file(path))
    merged.file = existing[0].absolute() if len(existing) == 1 else None
    return merged


def load_file(path: Path) -> Kubeconfig:
    """Read one file.

    Raises:
        KubeconfigError: it is not a kubeconfig; the message names the file.

    """
    try:
        document = yamlio.load(path.read_bytes())
    except yamlio.YAMLError as exc:
        raise KubeconfigError(f'error loading config file "{path}": {exc}') from exc
    if document is None:
        return Kubeconfig()
    if not isinstance(document, dict) or document.get("kind", "Config") != "Config":
        raise KubeconfigError(f'error loading config file "{path}": not a kubeconfig (kind: Config)')
    for section, entry in _SECTIONS.items():
        items = document.get(section) or []
        if not isinstance(items, list) or not all(
            isinstance(item, dict) and isinstance(item.get(entry) or {}, dict) for item in items
        ):
            raise KubeconfigError(f'error loading config file "{path}": {section}: want a list of "name" and "{entry}"')
    config = Kubeconfig.from_document(document, path.absolute().parent)
    config.file = path.absolute() if path.is_file() else None
    config.cluster_files = dict.fromkeys(config.clusters, config.file) if config.file else {}
    config.user_files = dict.fromkeys(config.users, config.file) if config.file else {}
    return config


def in_cluster(environ: Mapping[str, str] | None = None, folder: Path = SERVICE_ACCOUNT_DIR) -> ClientConfig:
    """Return the in-cluster client configuration, from the pod's service account and environment.

    Raises:
        KubeconfigError: this process does not run in a pod.

    """
    values = os.environ if environ is None else environ
    host, port = values.get("KUBERNETES_SERVICE_HOST"), values.get("KUBERNETES_SERVICE_PORT")
    if not host or not port or not (folder / "token").is_file():
        raise KubeconfigError(
            "not running in a pod: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT and a service account are needed"
        )
    namespace = folder / "namespace"
    return ClientConfig(
        server=f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}",
        namespace=namespace.read_text().strip() if namespace.is_file() else "default",
        ca_data=(folder / "ca.crt").read_bytes(),
        token_file=folder / "token",
    )


def load_client_config(
    paths: Iterable[Path] | None = None, context: str = "", *, allow_exec: bool = False
) -> ClientConfig:
    """Return the client configuration from the kubeconfig if there is one, otherwise the in-cluster one."""
    config = load(paths)
    if paths is None and not config.clusters and not context:
        return in_cluster()
    return config.client_config(context, allow_exec=allow_exec)


def write(path: Path, config: Kubeconfig) -> None:
    """Write a kubeconfig file atomically, readable only by its owner."""
    path.parent.mkdir(parents=True, exist_ok=True)
    atomic.write_atomic(path, yamlio.dump(config.document()).encode(), mode=0o600)


def merge_into(path: Path, config: Kubeconfig, *, switch: bool = True) -> None:
    """Merge ``config`` into a kubeconfig file. Entries with the same names are replaced, and others are kept.

    With ``switch``, the file's current context is set to that of ``config``.
    """
    existing = load_file(path) if presence.is_file(path) else Kubeconfig()
    current = config.current_context if switch else existing.current_context
    merged = Kubeconfig(
        dict(config.clusters), dict(config.users), dict(config.contexts), current or config.current_context
    )
    merged.merge(existing)
    write(path.resolve(), merged)  # a symbolic link stays one


def _named(entries: Mapping[str, JSONObject], what: str, name: str) -> JSONObject:
    if name not in entries:
        raise KubeconfigError(f'{what} "{name}" does not exist (valid values: {sorted(entries)})')
    return entries[name]


def _has_folder(command: str) -> bool:
    return "/" in command or os.sep in command


def _with_absolute_paths(entry: JSONObject, base: Path | None) -> JSONObject:
    if base is None:
        return entry
    plugin = entry.get("exec")
    if isinstance(plugin, dict) and isinstance(command := plugin.get("command"), str) and _has_folder(command):
        entry = {**entry, "exec": {**plugin, "command": str(base / command)}}
    return {key: str(base / value) if key in FILE_KEYS and value else value for key, value in entry.items()}


def _exec_plugin(cluster: JSONObject, user: JSONObject, *, is_allowed: bool) -> plugins.ExecConfig:
    if not is_allowed:
        raise KubeconfigError(
            "the user's 'exec' plug-in is not allowed here: this part of Sextant runs no program for a kubeconfig; "
            "use a token or a client certificate"
        )
    try:
        plugin = msgspec.convert(user["exec"], plugins.ExecConfig)
        extensions = msgspec.convert(cluster.get("extensions") or [], list[JSONObject])
    except msgspec.ValidationError as exc:
        raise KubeconfigError(f"the user's 'exec' plug-in is invalid: {exc}") from exc
    own = (entry.get("extension") for entry in extensions if entry.get("name") == "client.authentication.k8s.io/exec")
    return msgspec.structs.replace(plugin, cluster_config=next(own, None))


def _provider_token(provider: object) -> str:
    """Return the ID token that kubectl keeps in an ``auth-provider``, for a client that may not renew it."""
    match provider:
        case None:
            return ""
        case {"name": "oidc", "config": {"id-token": str(token)}} if token:
            try:
                expiry = jws.unverified_claims(token).get("exp")
            except jws.TokenError as error:
                raise KubeconfigError(f"the id-token of the user's 'auth-provider' is invalid: {error}") from error
            if isinstance(expiry, int | float) and expiry > clock.SystemClock().now():
                return token
    if isinstance(provider, dict) and provider.get("name") == "oidc":
        raise KubeconfigError("the user's OIDC id-token is missing or has expired: 'kubectl version' renews it")
    raise KubeconfigError(
        "the user's 'auth-provider' plug-in is not supported: use an 'exec' plug-in such as kubelogin, "
        "a token or a client certificate"
    )


def _resolve(cluster: JSONObject, user: JSONObject, namespace: str, oidc_user: OIDCUser | None) -> ClientConfig:
    if not cluster.get("server"):
        raise KubeconfigError("the cluster has no server address")
    scheme = (cluster.get("proxy-url") or "http").partition("://")[0].rpartition("@")[2]
    if scheme not in {"http", "https", "socks5"}:
        raise KubeconfigError(f"invalid proxy-url: unsupported scheme {scheme!r}, must be http, https, or socks5")
    token_file = user.get("tokenFile")
    return ClientConfig(
        server=cluster["server"],
        namespace=namespace,
        ca_data=_bytes(cluster, "certificate-authority"),
        insecure=bool(cluster.get("insecure-skip-tls-verify")),
        server_name=cluster.get("tls-server-name", ""),
        cert_data=_bytes(user, "client-certificate"),
        key_data=_bytes(user, "client-key"),
        token=user.get("token") or ("" if oidc_user else _provider_token(user.get("auth-provider"))),
        oidc_user=oidc_user,
        token_file=Path(token_file) if token_file else None,
        username=user.get("username", ""),
        password=user.get("password", ""),
        impersonate=user.get("as", ""),
        impersonate_groups=tuple(user.get("as-groups") or ()),
        impersonate_uid=user.get("as-uid", ""),
        impersonate_extra=tuple((key, tuple(values)) for key, values in (user.get("as-user-extra") or {}).items()),
        proxy_url=cluster.get("proxy-url", ""),
    )


def _bytes(entry: JSONObject, key: str) -> bytes | None:
    """Read a certificate or key from a kubeconfig cluster or user ``entry``; None if it has none.

    The base64 field ``<key>-data`` takes precedence over the file that the field ``<key>`` names.
    """
    inline = entry.get(f"{key}-data")
    if inline:
        try:
            return base64.b64decode("".join(inline.splitlines()), validate=True)
        except ValueError as exc:
            raise _EncodingError(entry, f"{key}-data is not base64: {exc}") from exc
    name = entry.get(key)
    if not name:
        return None
    try:
        return Path(name).read_bytes()
    except OSError as exc:
        raise KubeconfigError(f"unable to read {key} {name}: {exc.strerror}") from exc
