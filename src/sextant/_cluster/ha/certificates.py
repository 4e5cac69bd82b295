"""etcd's certificates. They have a CA of their own, so no certificate that Kubernetes issues gives access to etcd."""

from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.pki.certificates import KeyPair, Subject
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI, PairFiles


class EtcdPKI(ClusterPKI):
    """The keys and certificates in ``pki/etcd``, created on first use and renewed before they expire."""

    def __init__(self, layout: Layout, clock: Clock | None = None, *, trusts_clock: bool = False) -> None:
        super().__init__(layout.etcd_pki, clock or SystemClock(), trusts_clock=trusts_clock)

    def authority(self) -> KeyPair:
        return self._load_or_make_authority("ca", "etcd-ca")

    def ensure_member(self, address: str) -> PairFiles:
        """Create or renew this machine's certificates, and return the one of its etcd member."""
        self.client("client", "kube-apiserver-etcd-client")
        return self._pair("member", Subject("etcd-member", names=(address, LOOPBACK), is_server=True))


def client_tls(layout: Layout) -> ClientTLS:
    pki = layout.etcd_pki
    return ClientTLS(ca_file=str(pki / "ca.crt"), cert_file=str(pki / "client.crt"), key_file=str(pki / "client.key"))
