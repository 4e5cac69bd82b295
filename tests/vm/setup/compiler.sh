apt_install gcc libc6-dev python3-dev
