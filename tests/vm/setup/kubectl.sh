# Debian's kubectl, which README's `plan` needs. It stays off the PATH, since the other commands must work without it.
cd /run
apt-get update -qq
apt-get download -qq kubectl
dpkg-deb --extract kubectl_*.deb /opt/kubectl
