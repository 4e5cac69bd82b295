# Debian's Docker, enabled as it comes.
apt_install docker.io docker-cli
