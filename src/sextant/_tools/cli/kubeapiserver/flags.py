"""kube-apiserver's flags. Each is honoured, logged as ignored, or rejected."""

import textwrap
from collections.abc import Callable, Sequence

import click

from sextant._shared.foundation.formats.go.flags import PFLAG, FlagParser


def _table(text: str) -> dict[str, str]:
    """Parse a table of ``name=default`` words into flag defaults. A default of true or false marks a boolean flag."""
    return dict(word.partition("=")[::2] for word in text.split())


OBEYED = _table("""
bind-address=0.0.0.0 secure-port=6443 advertise-address cert-dir=/var/run/kubernetes tls-cert-file tls-private-key-file
tls-min-version=VersionTLS12 tls-cipher-suites disable-http2-serving=false client-ca-file
etcd-servers etcd-cafile etcd-certfile etcd-keyfile etcd-compaction-interval=5m encryption-provider-config
service-cluster-ip-range=10.0.0.0/24 service-node-port-range=30000-32767 endpoint-reconciler-type=lease
anonymous-auth=true token-auth-file enable-bootstrap-token-auth=false authentication-config
authorization-mode=AlwaysAllow
service-account-issuer service-account-key-file service-account-signing-key-file api-audiences
oidc-issuer-url oidc-client-id oidc-ca-file oidc-username-claim=sub oidc-username-prefix oidc-groups-claim
oidc-groups-prefix oidc-required-claim oidc-signing-algs=RS256
allow-privileged=false enable-admission-plugins disable-admission-plugins admission-control-config-file
audit-policy-file audit-log-path audit-log-maxsize=100 audit-log-maxbackup=100 audit-log-maxage=366
enable-priority-and-fairness=true max-requests-inflight=400 max-mutating-requests-inflight=200
proxy-client-cert-file proxy-client-key-file requestheader-client-ca-file requestheader-allowed-names
requestheader-username-headers requestheader-uid-headers requestheader-group-headers requestheader-extra-headers-prefix
kubelet-client-certificate kubelet-client-key kubelet-certificate-authority
event-ttl=1h request-timeout=1m min-request-timeout=1800 http2-max-streams-per-connection=0
emulated-version feature-gates runtime-config logging-format=text v=0 version=false
""")
# Only their defaults are implemented.
FIXED = _table("""
etcd-prefix=/registry storage-backend=etcd3 audit-log-format=json audit-log-version=audit.k8s.io/v1
audit-log-mode=blocking
service-account-lookup=true enable-garbage-collector=true aggregator-reject-forwarding-redirect=true
encryption-provider-config-automatic-reload=false kubernetes-service-node-port=0
""")
WITHOUT_EFFECT = _table("""
profiling=true contention-profiling=false watch-cache=true watch-cache-sizes
default-watch-cache-size delete-collection-workers storage-media-type enable-aggregator-routing=false
kubelet-preferred-address-types kubelet-timeout apiserver-count external-hostname goaway-chance
livez-grace-period shutdown-delay-duration shutdown-send-retry-after=false
shutdown-watch-termination-grace-period etcd-count-metric-poll-period
etcd-db-metric-poll-interval etcd-healthcheck-timeout etcd-readycheck-timeout lease-reuse-duration-seconds
service-account-extend-token-expiration=true permit-address-sharing=false audit-log-compress=false
vmodule log-flush-frequency
""")
_DEFAULTS = OBEYED | FIXED | WITHOUT_EFFECT
_TRUE, _FALSE = ("true", "True", "TRUE", "t", "T", "1"), ("false", "False", "FALSE", "f", "F", "0")


def usage() -> str:
    lines = [f"      --{name}={default}".rstrip("=") for name, default in OBEYED.items()]
    others = (
        "Taken with these values only: " + ", ".join(f"{name}={value}" for name, value in FIXED.items()),
        "Without effect, which the log says: " + ", ".join(WITHOUT_EFFECT),
    )
    paragraphs = ("\n" + textwrap.fill(text, 110, break_on_hyphens=False) for text in others)
    return "\n".join(["Flags, with their defaults:", *lines, *paragraphs])


class Flags:
    """Parsed flags in pflag syntax. Errors are raised as a ClickException that names the flag."""

    def __init__(self, arguments: Sequence[str]) -> None:
        self.given: dict[str, list[str]] = {}
        unknown = PFLAG[0] + " (--help lists those that this server implements)"
        known = {name: default in {"true", "false"} for name, default in _DEFAULTS.items()}
        parser = FlagParser(
            (unknown, unknown, PFLAG[2]), click.ClickException, known, None, lambda name: name.replace("_", "-")
        )
        for name, value in parser.read(arguments):
            if name:
                self.given.setdefault(name, []).append(value)
            elif value:
                raise click.ClickException(f'"kube-apiserver" does not take any arguments, got "{value}"')
        for name, default in FIXED.items():
            self.choice(name, default)

    def text(self, name: str) -> str:
        return self.given.get(name, [_DEFAULTS[name]])[-1]

    def listed(self, name: str) -> tuple[str, ...]:
        """Return the values of a list flag, which may be repeated or comma-separated."""
        return tuple(filter(None, map(str.strip, ",".join(self.given.get(name, [_DEFAULTS[name]])).split(","))))

    def switch(self, name: str) -> bool:
        return self.choice(name, *_TRUE, *_FALSE) in _TRUE

    def choice(self, name: str, *allowed: str) -> str:
        if self.text(name) not in allowed:
            raise self.invalid(name, f"want {' or '.join(allowed)}")
        return self.text(name)

    def parsed[Value](self, name: str, parse: Callable[[str], Value]) -> Value:
        try:
            return parse(self.text(name))
        except (ValueError, TypeError, OSError) as error:
            raise self.invalid(name, str(error)) from error

    def require(self, *names: str) -> None:
        if missing := [f"--{name}" for name in names if not self.text(name)]:
            raise click.ClickException(f"{', '.join(missing)} must be specified")

    def together(self, *names: str) -> bool:
        """Return whether a group of flags is set, raising if only some of them are."""
        if is_given := any(map(self.text, names)):
            self.require(*names)
        return is_given

    def invalid(self, name: str, cause: str) -> click.ClickException:
        return click.ClickException(f'invalid argument "{self.text(name)}" for "--{name}" flag: {cause}')
