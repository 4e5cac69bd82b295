# D-Bus for users' sessions, which libpam-systemd recommends. Through it, systemd delegates cgroups.
apt_install dbus-user-session
