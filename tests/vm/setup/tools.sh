# sudo, which lets nobody do anything yet, and a name server that is not started.
apt_install sudo dnsmasq-base
