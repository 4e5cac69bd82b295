# crun beside runc, as on most machines that have Podman or buildah. It then runs the pods.
apt_install crun
